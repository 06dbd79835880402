//! The calls of the consumer protocol (KIP-848).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use isochrone_base::sync::lock;
use isochrone_catalog::CatalogSnapshot;
use isochrone_catalog::descriptor::TableDescriptor;
use isochrone_topics::groups::{Heard, Heartbeat, Member, Partitions, Subscription, TopicId};
use isochrone_topics::{Code, Result};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use regex::bytes::{Regex, RegexBuilder};
use uuid::Uuid;

use crate::call::{Call, Fatal, SEE, TOPIC_AUTHORIZATION_FAILED, owned, text, topic_id, why};
use crate::groups;

const INVALID_REGULAR_EXPRESSION: Code = Code(128);
/// A member is removed after so long without a heartbeat.
pub(crate) const SESSION_MS: i32 = 45_000;
/// Of a regular expression, and of what is compiled from it.
const PATTERN_BYTES_MAX: usize = 8 << 10;
const COMPILED_BYTES_MAX: usize = 1 << 20;
const PATTERNS_MAX: usize = 32;
/// The type of a member of this protocol.
const CONSUMER: i8 = 1;

/// It matches whole names.
fn compile(pattern: &str) -> Result<Regex> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(INVALID_REGULAR_EXPRESSION.because("the regular expression is too long"));
    }
    let build =
        |pattern: &str| RegexBuilder::new(pattern).unicode(false).size_limit(COMPILED_BYTES_MAX).build();
    // Alone first, so that its brackets cannot close ours.
    let whole = build(pattern).and_then(|_| build(&format!("^(?:{pattern})$")));
    whole.map_err(|error| INVALID_REGULAR_EXPRESSION.because(error.to_string()))
}

/// The patterns that were compiled lately. Each heartbeat needs that of its member.
#[derive(Default)]
pub(crate) struct Patterns(Mutex<BTreeMap<String, Arc<Regex>>>);

impl Patterns {
    fn get(&self, pattern: &str) -> Result<Arc<Regex>> {
        if let Some(known) = lock(&self.0).get(pattern) {
            return Ok(known.clone());
        }
        let (new, mut all) = (Arc::new(compile(pattern)?), lock(&self.0));
        if all.len() >= PATTERNS_MAX {
            all.clear();
        }
        all.insert(pattern.to_owned(), new.clone());
        Ok(new)
    }
}

/// A topic that is named must be one that the role may see. A pattern passes over the others.
fn resolve(
    catalog: &CatalogSnapshot,
    role: u32,
    patterns: &Patterns,
    wanted: &Subscription,
) -> Result<Vec<(TopicId, i32)>> {
    let may_see = |table: &TableDescriptor| catalog.allows_topic(role, table, SEE);
    let mut tables = Vec::from_iter(wanted.topics.iter().filter_map(|name| catalog.topic(name)));
    if let Some(denied) = tables.iter().find(|table| !may_see(table)) {
        return Err(
            TOPIC_AUTHORIZATION_FAILED.because(format!("permission denied for topic {}", denied.name))
        );
    }
    if let Some(pattern) = wanted.pattern.as_deref().map(|pattern| patterns.get(pattern)).transpose()? {
        tables.extend(
            catalog.topics().filter(|table| pattern.is_match(table.name.as_bytes()) && may_see(table)),
        );
    }
    Ok(tables
        .into_iter()
        .filter_map(|table| Some((topic_id(table), table.topic.as_ref()?.partitions)))
        .collect())
}

/// The numbers of the partitions of each topic.
fn by_topic(call: &Call, partitions: &Partitions) -> Vec<(Uuid, Vec<i32>)> {
    let all = Vec::from_iter(partitions);
    let topic = |alike: &[&(TopicId, i32)]| {
        (Uuid::from_u64_pair(call.topics.cluster_id(), alike[0].0), alike.iter().map(|(_, n)| *n).collect())
    };
    all.chunk_by(|a, b| a.0 == b.0).map(topic).collect()
}

/// Those of the topics that the role may see, with their names.
pub(crate) fn named(call: &Call, partitions: &Partitions) -> Vec<(Uuid, TopicName, Vec<i32>)> {
    let name = |id| Some(TopicName(text(&call.table("", id, SEE).ok()?.name)));
    by_topic(call, partitions)
        .into_iter()
        .filter_map(|(id, numbers)| Some((id, name(id)?, numbers)))
        .collect()
}

pub(crate) async fn heartbeat(
    call: &Call,
    request: ConsumerGroupHeartbeatRequest,
) -> std::result::Result<ConsumerGroupHeartbeatResponse, Fatal> {
    let (catalog, role, optional) =
        (call.catalog.clone(), call.role, |name: &Option<StrBytes>| name.as_ref().map(owned));
    let service = call.service.clone();
    let owned_in = |topic: &consumer_group_heartbeat_request::TopicPartitions| {
        Vec::from_iter(topic.partitions.iter().map(|number| (topic.topic_id.as_u64_pair().1, *number)))
    };
    let heartbeat = Heartbeat {
        member: Member {
            session_ms: SESSION_MS,
            rebalance_ms: request.rebalance_timeout_ms,
            ..groups::member(call, &request.member_id, &request.instance_id)
        },
        epoch: request.member_epoch,
        rack: optional(&request.rack_id).filter(|rack| !rack.is_empty()),
        topics: request.subscribed_topic_names.map(|names| names.iter().map(|name| owned(name)).collect()),
        pattern: optional(&request.subscribed_topic_regex),
        assignor: optional(&request.server_assignor),
        owned: request.topic_partitions.map(|topics| topics.iter().flat_map(owned_in).collect()),
        resolve: Box::new(move |wanted| resolve(&catalog, role, &service.patterns, wanted)),
    };
    let heard = call.topics.consumer_heartbeat(&call.caller(), &request.group_id, heartbeat).await;
    let (error_code, error_message) = (call.coordinator_code(&heard), why(&heard));
    let Ok(Heard { id, epoch, interval_ms, assignment }) = heard else {
        return Ok(message!(ConsumerGroupHeartbeatResponse { error_code, error_message }));
    };
    use consumer_group_heartbeat_response::{Assignment, TopicPartitions};
    let topic = |(topic_id, partitions)| message!(TopicPartitions { topic_id, partitions });
    let topics = assignment.map(|all| by_topic(call, &all).into_iter().map(topic).collect());
    Ok(message!(ConsumerGroupHeartbeatResponse {
        member_id: Some(text(id)),
        member_epoch: epoch,
        heartbeat_interval_ms: interval_ms,
        assignment: topics.map(|topic_partitions| message!(Assignment { topic_partitions })),
    }))
}

fn described(call: &Call, member: Member) -> consumer_group_describe_response::Member {
    use consumer_group_describe_response::{Assignment, TopicPartitions};
    let topic =
        |(topic_id, topic_name, partitions)| message!(TopicPartitions { topic_id, topic_name, partitions });
    let assignment =
        |all| message!(Assignment { topic_partitions: named(call, all).into_iter().map(topic).collect() });
    let Member { id, instance, client, host, consumer, .. } = member;
    message!(consumer_group_describe_response::Member {
        member_id: text(id),
        instance_id: instance.map(text),
        client_id: text(client),
        client_host: text(host),
        member_epoch: consumer.epoch,
        assignment: assignment(&consumer.assigned),
        target_assignment: assignment(&consumer.target),
        rack_id: consumer.rack.as_ref().map(text),
        subscribed_topic_names: consumer.subscription.topics.iter().map(|name| text(name).into()).collect(),
        subscribed_topic_regex: consumer.subscription.pattern.as_ref().map(text),
        member_type: CONSUMER,
    })
}

/// Clients ask `DescribeGroups` for a group that is not found here.
pub(crate) async fn describe(
    call: &Call,
    request: ConsumerGroupDescribeRequest,
) -> std::result::Result<ConsumerGroupDescribeResponse, Fatal> {
    let mut groups = Vec::new();
    for group_id in request.group_ids {
        let found = call.topics.describe_group(&call.observer(), &group_id).await.and_then(|found| {
            let missing =
                || Code::GROUP_ID_NOT_FOUND.because("there is no such group of the consumer protocol");
            found.filter(|(_, group)| group.has_consumers).ok_or_else(missing)
        });
        let mut answer = message!(consumer_group_describe_response::DescribedGroup {
            group_id,
            error_code: call.coordinator_code(&found),
            error_message: why(&found),
        });
        call.charge(2_048)?;
        if let Ok((state, group)) = found {
            call.charge(group.members.iter().map(groups::described_bytes).sum())?;
            (answer.group_state, answer.assignor_name) = (text(state.name()), text(group.protocol));
            (answer.group_epoch, answer.assignment_epoch) = (group.generation, group.generation);
            answer.members = group.members.into_iter().map(|member| described(call, member)).collect();
        }
        groups.push(answer);
    }
    Ok(message!(ConsumerGroupDescribeResponse { groups }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names_and_is_bounded() {
        let pattern = compile("a.*|b").unwrap();
        assert_eq!(
            ["ax", "b", "xa", "bx"].map(|name| pattern.is_match(name.as_bytes())),
            [true, true, false, false]
        );
        assert!(compile(r"orders-\w{1,200}").unwrap().is_match(b"orders-eu"));
        for bad in ["(", "a)|(b", "((a{1000}){1000}){1000}", &"a".repeat(PATTERN_BYTES_MAX + 1)] {
            assert_eq!(compile(bad).unwrap_err().code(), Some(INVALID_REGULAR_EXPRESSION));
        }
    }
}
