//! The recipes of `docs/recipes.md`, each with its test under faults.

mod billing;
mod line_items;
mod tool_loop;
mod transfer;
