//! The inbox and projections of states, beside an application in PostgreSQL.

mod fixture;
mod formats;
mod load;
mod owner;
mod privileges;
mod restores;
mod table;
