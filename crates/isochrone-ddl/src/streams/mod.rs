//! Defines what carries changes and events to consumers: publications and topics.

pub(crate) mod publication;
pub(crate) mod topic;
pub(crate) mod topic_source;
