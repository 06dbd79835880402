//! Deploying and monitoring a node. Outages of a cluster are in `placement::outages`.

mod deployment;
mod monitoring;
mod statements;
