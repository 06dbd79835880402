//! SQL on real nodes, much of it compared with PostgreSQL's answers.

mod catalog;
mod conditions;
mod differential;
mod drivers;
mod isolation;
mod large;
mod parallel;
mod pushdown;
mod sessions;
