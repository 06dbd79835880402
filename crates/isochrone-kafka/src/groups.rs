//! The calls of a group's members, and those that show and delete groups.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use isochrone_gateway::topics::AsTopic;
use isochrone_topics::groups::{Consumer, Group, Identity, Join, Joined, Member, State};
use isochrone_topics::{Code, Resource, Result, offsets};
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Encodable, StrBytes};

use crate::call::{Call, Fatal, READ, owned, text};
use crate::consumers;

pub(crate) fn identity(
    group: &StrBytes,
    generation: i32,
    id: &StrBytes,
    instance: &Option<StrBytes>,
) -> Identity {
    Identity { group: owned(group), generation, id: owned(id), instance: instance.as_ref().map(owned) }
}

/// A member as far as its connection tells.
pub(crate) fn member(call: &Call, id: &StrBytes, instance: &Option<StrBytes>) -> Member {
    Member {
        id: owned(id),
        instance: instance.as_ref().map(owned),
        client: call.client[..call.client.floor_char_boundary(256)].to_owned(),
        host: format!("/{}", call.address),
        ..Member::default()
    }
}

/// What a member takes in a description of its group.
pub(crate) fn described_bytes(member: &Member) -> usize {
    let Consumer { subscription, assigned, target, .. } = &member.consumer;
    let classic = member.protocols.iter().map(|(_, bytes)| bytes.len()).chain([member.assignment.len()]);
    let names = subscription.topics.iter().chain(&subscription.pattern).map(|name| name.len() + 32);
    4_096 + 2 * classic.chain(names).sum::<usize>() + 64 * (assigned.len() + target.len())
}

/// The subscription and the assignment of a member, as the classic protocol has them. Older tools read those.
fn in_classic_form(call: &Call, group: &Group, member: &Member) -> std::result::Result<[Bytes; 2], Fatal> {
    fn encoded(message: &impl Encodable) -> std::result::Result<Bytes, Fatal> {
        let mut bytes = BytesMut::from(&0_i16.to_be_bytes()[..]);
        message.encode(&mut bytes, 0).map(|()| bytes.freeze()).map_err(|error| error.to_string())
    }
    if !group.has_consumers {
        return Ok([
            member.subscription(&group.protocol).cloned().unwrap_or_default(),
            member.assignment.clone(),
        ]);
    }
    let names = member.consumer.subscription.topics.iter();
    let topics = names.filter(|name| isochrone_topics::check_name(name).is_ok()).map(text).collect();
    let topic =
        |(_, topic, partitions)| message!(consumer_protocol_assignment::TopicPartition { topic, partitions });
    let assigned_partitions =
        consumers::named(call, &member.consumer.assigned).into_iter().map(topic).collect();
    Ok([
        encoded(&message!(ConsumerProtocolSubscription { topics }))?,
        encoded(&message!(ConsumerProtocolAssignment { assigned_partitions }))?,
    ])
}

pub(crate) async fn join(
    call: &Call,
    request: JoinGroupRequest,
) -> std::result::Result<JoinGroupResponse, Fatal> {
    let member = Member {
        session_ms: request.session_timeout_ms,
        rebalance_ms: if call.version == 0 {
            request.session_timeout_ms
        } else {
            request.rebalance_timeout_ms
        },
        protocols: request
            .protocols
            .iter()
            .map(|protocol| (owned(&protocol.name), Bytes::copy_from_slice(&protocol.metadata)))
            .collect(),
        ..member(call, &request.member_id, &request.group_instance_id)
    };
    let join = Join {
        member,
        kind: owned(&request.protocol_type),
        asks_for_id: call.version >= 4,
        can_skip_assignment: call.version >= 9,
    };
    let joined = call.topics.join_group(&call.caller(), &request.group_id, join).await;
    let error_code = call.coordinator_code(&joined);
    let Ok(Joined { id, generation, protocol, leader, members, skips_assignment }) = joined else {
        return Ok(message!(JoinGroupResponse { error_code, member_id: request.member_id }));
    };
    let Some(generation_id) = generation else {
        return Ok(message!(JoinGroupResponse {
            error_code: Code::MEMBER_ID_REQUIRED.0,
            member_id: text(id)
        }));
    };
    let members = members.into_iter().map(|member| {
        let metadata = member.subscription(&protocol).cloned().unwrap_or_default();
        message!(JoinGroupResponseMember {
            member_id: text(member.id),
            group_instance_id: member.instance.map(text),
            metadata
        })
    });
    Ok(message!(JoinGroupResponse {
        generation_id,
        members: members.collect(),
        protocol_type: Some(request.protocol_type),
        protocol_name: Some(text(protocol)),
        leader: text(leader),
        skip_assignment: skips_assignment,
        member_id: text(id),
    }))
}

pub(crate) async fn sync(
    call: &Call,
    request: SyncGroupRequest,
) -> std::result::Result<SyncGroupResponse, Fatal> {
    let member =
        identity(&request.group_id, request.generation_id, &request.member_id, &request.group_instance_id);
    let assignments = request
        .assignments
        .iter()
        .map(|of| (owned(&of.member_id), Bytes::copy_from_slice(&of.assignment)))
        .collect();
    let assigned = call.topics.sync_group(&call.caller(), &member, assignments).await;
    Ok(message!(SyncGroupResponse {
        error_code: call.coordinator_code(&assigned),
        assignment: assigned.unwrap_or_default(),
        protocol_type: request.protocol_type,
        protocol_name: request.protocol_name,
    }))
}

pub(crate) async fn heartbeat(
    call: &Call,
    request: HeartbeatRequest,
) -> std::result::Result<HeartbeatResponse, Fatal> {
    let member =
        identity(&request.group_id, request.generation_id, &request.member_id, &request.group_instance_id);
    let heard = call.topics.heartbeat(&call.caller(), &member).await;
    Ok(message!(HeartbeatResponse { error_code: call.coordinator_code(&heard) }))
}

pub(crate) async fn leave(
    call: &Call,
    request: LeaveGroupRequest,
) -> std::result::Result<LeaveGroupResponse, Fatal> {
    let (caller, mut members) = (call.caller(), Vec::new());
    if call.version < 3 {
        let left = call
            .topics
            .leave_group(&caller, &identity(&request.group_id, -1, &request.member_id, &None))
            .await;
        return Ok(message!(LeaveGroupResponse { error_code: call.coordinator_code(&left) }));
    }
    for member in request.members {
        let left = call
            .topics
            .leave_group(
                &caller,
                &identity(&request.group_id, -1, &member.member_id, &member.group_instance_id),
            )
            .await;
        let error_code = call.coordinator_code(&left);
        if ![0, Code::UNKNOWN_MEMBER_ID.0, Code::FENCED_INSTANCE_ID.0].contains(&error_code) {
            return Ok(message!(LeaveGroupResponse { error_code }));
        }
        members.push(message!(MemberResponse {
            member_id: member.member_id,
            group_instance_id: member.group_instance_id,
            error_code
        }));
    }
    Ok(message!(LeaveGroupResponse { members }))
}

/// The groups that the role may see. A restore brings back offsets without the rows of their groups.
async fn all(call: &Call) -> Result<BTreeMap<String, Group>> {
    let (caller, mut groups) =
        (call.observer(), BTreeMap::from_iter(call.topics.groups(call.catalog.database).await?));
    for topic in Vec::from_iter(call.all_tables(READ).into_iter().filter_map(|table| table.as_topic())) {
        for (name, ..) in offsets::of_topic(&mut *call.topics.reader(), &topic).await? {
            groups.entry(name).or_insert_with(|| Group::new(call.role));
        }
    }
    groups.retain(|name, group| caller.admit(Resource::Group, name, Some(group.owner)).is_ok());
    Ok(groups)
}

async fn find(call: &Call, name: &str) -> Result<Option<(State, Group)>> {
    if let Some(found) = call.topics.describe_group(&call.observer(), name).await? {
        return Ok(Some(found));
    }
    for topic in Vec::from_iter(call.all_tables(READ).into_iter().filter_map(|table| table.as_topic())) {
        if !offsets::of_group(&mut *call.topics.reader(), &topic, name).await?.is_empty() {
            return Ok(Some((State::Empty, Group::new(call.role))));
        }
    }
    Ok(None)
}

pub(crate) async fn describe(
    call: &Call,
    request: DescribeGroupsRequest,
) -> std::result::Result<DescribeGroupsResponse, Fatal> {
    let mut groups = Vec::new();
    for group_id in request.groups {
        let found = find(call, &group_id).await;
        let mut described = message!(DescribedGroup {
            group_id,
            error_code: call.coordinator_code(&found),
            group_state: text("Dead")
        });
        call.charge(size_of::<DescribedGroup>())?;
        match found {
            Ok(Some((state, group))) => {
                for member in &group.members {
                    call.charge(described_bytes(member))?;
                    let [member_metadata, member_assignment] = in_classic_form(call, &group, member)?;
                    described.members.push(message!(DescribedGroupMember {
                        member_id: text(&member.id),
                        group_instance_id: member.instance.as_ref().map(text),
                        client_id: text(&member.client),
                        client_host: text(&member.host),
                        member_metadata,
                        member_assignment,
                    }));
                }
                (described.group_state, described.protocol_type, described.protocol_data) =
                    (text(state.name()), text(group.kind), text(group.protocol));
            }
            Ok(None) if call.version >= 6 => described.error_code = Code::GROUP_ID_NOT_FOUND.0,
            _ => {}
        }
        groups.push(described);
    }
    Ok(message!(DescribeGroupsResponse { groups }))
}

/// Clients ask every broker and add up the answers, so only the coordinator lists the groups.
pub(crate) async fn list(
    call: &Call,
    request: ListGroupsRequest,
) -> std::result::Result<ListGroupsResponse, Fatal> {
    let passes = |filter: &[StrBytes], value: &str| {
        filter.is_empty() || filter.iter().any(|wanted| wanted.eq_ignore_ascii_case(value))
    };
    call.brokers().await?;
    let lists = call.topics.coordinates(call.catalog.database);
    let type_of = |group: &Group| if group.has_consumers { "consumer" } else { "classic" };
    let found = if lists { all(call).await } else { Ok(BTreeMap::new()) };
    let error_code = call.coordinator_code(&found);
    let wanted = found.into_iter().flatten().filter(|(_, group)| {
        passes(&request.states_filter, State::of(group).name())
            && passes(&request.types_filter, type_of(group))
    });
    let listed = |(name, group): (String, Group)| {
        message!(ListedGroup {
            group_id: text(name).into(),
            group_state: text(State::of(&group).name()),
            group_type: text(type_of(&group)),
            protocol_type: text(group.kind),
        })
    };
    Ok(message!(ListGroupsResponse { error_code, groups: wanted.map(listed).collect() }))
}

pub(crate) async fn delete(
    call: &Call,
    request: DeleteGroupsRequest,
) -> std::result::Result<DeleteGroupsResponse, Fatal> {
    let topics = Vec::from_iter(call.all_tables(READ).into_iter().filter_map(|table| table.as_topic()));
    let mut results = Vec::new();
    for group_id in request.groups_names {
        call.charge(size_of::<DeletableGroupResult>())?;
        let deleted = call.topics.delete_group(&call.caller(), &group_id, &topics).await;
        results
            .push(message!(DeletableGroupResult { group_id, error_code: call.coordinator_code(&deleted) }));
    }
    Ok(message!(DeleteGroupsResponse { results }))
}
