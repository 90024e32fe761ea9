//! The README, and the pages about clusters.
