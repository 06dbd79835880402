//! The calls that show and change the settings of topics. Those of a broker can only be shown.

use isochrone_kv::topic_config::{Config, SETTINGS};
use isochrone_topics::{Code, Result};
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::admin::{alter_topic, defaults};
use crate::call::{Call, Fatal, SEE, TIMED_OUT, owned, text, why};

/// What the settings of a topic take in an answer.
pub(crate) const TOPIC_BYTES: usize = 16 << 10;

/// Kinds of resources.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
/// Where a value comes from.
const GIVEN: i8 = 1;
const DEFAULT: i8 = 5;
/// What `IncrementalAlterConfigs` does with a setting.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

type Settings = Vec<(String, String)>;

/// All settings of a topic that has these, each with its value and where that comes from.
pub(crate) fn effective(given: &[(String, String)]) -> impl Iterator<Item = (StrBytes, StrBytes, i8)> {
    SETTINGS.iter().map(|&(name, default)| match given.iter().find(|pair| pair.0 == name) {
        Some((_, value)) => (name.into(), text(value), GIVEN),
        None => (name.into(), default.into(), DEFAULT),
    })
}

fn given(call: &Call, kind: i8, name: &str) -> Result<Settings> {
    if kind != TOPIC {
        return Err(Code::INVALID_REQUEST.because("only the settings of topics are supported here"));
    }
    Ok(call.table(name, Uuid::nil(), SEE)?.topic.iter().flat_map(|topic| topic.settings.clone()).collect())
}

/// What tools look for.
fn of_broker(call: &Call) -> Vec<(StrBytes, StrBytes, i8)> {
    let (creates, partitions) = defaults(call);
    let own = [
        ("auto.create.topics.enable", creates.to_string()),
        ("num.partitions", partitions.to_string()),
        ("default.replication.factor", "1".into()),
        ("delete.topic.enable", "true".into()),
    ];
    let of_topics = [
        ("log.cleanup.policy", "cleanup.policy"),
        ("log.retention.ms", "retention.ms"),
        ("message.max.bytes", "max.message.bytes"),
    ];
    let of_topics = of_topics
        .into_iter()
        .filter_map(|(name, of)| Some((name, SETTINGS.iter().find(|pair| pair.0 == of)?.1.into())));
    own.into_iter().chain(of_topics).map(|(name, value)| (name.into(), text(value), DEFAULT)).collect()
}

pub(crate) async fn describe(
    call: &Call,
    request: DescribeConfigsRequest,
) -> std::result::Result<DescribeConfigsResponse, Fatal> {
    let mut results = Vec::new();
    for asked in request.resources {
        call.charge(TOPIC_BYTES)?;
        let found = match asked.resource_type {
            BROKER => Ok(of_broker(call)),
            kind => given(call, kind, &asked.resource_name).map(|given| effective(&given).collect()),
        };
        let (error_code, error_message, keys) =
            (call.code(&found, TIMED_OUT), why(&found), asked.configuration_keys.unwrap_or_default());
        let wanted = found.into_iter().flatten().filter(|(name, ..)| keys.is_empty() || keys.contains(name));
        let read_only = asked.resource_type == BROKER;
        let configs = wanted
            .map(|(name, value, config_source)| {
                message!(DescribeConfigsResourceResult { name, value: Some(value), config_source, read_only })
            })
            .collect();
        results.push(message!(DescribeConfigsResult {
            error_code,
            error_message,
            resource_type: asked.resource_type,
            resource_name: asked.resource_name,
            configs
        }));
    }
    Ok(message!(DescribeConfigsResponse { results }))
}

/// Gives a topic the settings that `change` makes of its present ones.
async fn store(
    call: &Call,
    kind: i8,
    name: &str,
    only_validates: bool,
    change: impl FnOnce(&Settings) -> Result<Settings>,
) -> Result<()> {
    let old = given(call, kind, name)?;
    let new = change(&old)?;
    Config::parse(&new)?;
    alter_topic(call, name, [&old, &new], only_validates).await
}

/// `AlterConfigs` sets what it does not name to its default.
pub(crate) async fn replace(
    call: &Call,
    request: AlterConfigsRequest,
) -> std::result::Result<AlterConfigsResponse, Fatal> {
    let mut responses = Vec::new();
    for asked in request.resources {
        let new = asked
            .configs
            .iter()
            .filter_map(|config| Some((owned(&config.name), owned(config.value.as_ref()?))))
            .collect();
        let stored =
            store(call, asked.resource_type, &asked.resource_name, request.validate_only, |_| Ok(new)).await;
        let (error_code, error_message) = (call.code(&stored, TIMED_OUT), why(&stored));
        responses.push(message!(alter_configs_response::AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: asked.resource_type,
            resource_name: asked.resource_name
        }));
    }
    Ok(message!(AlterConfigsResponse { responses }))
}

fn apply(settings: &mut Settings, config: &incremental_alter_configs_request::AlterableConfig) -> Result<()> {
    let unknown =
        || Code::INVALID_CONFIG.because(format!("unrecognized setting \"{}\" of a topic", config.name));
    let (_, present, _) = effective(settings).find(|(name, ..)| *name == config.name).ok_or_else(unknown)?;
    let value = match (config.config_operation, config.value.as_deref()) {
        (DELETE, _) => None,
        (SET, Some(value)) => Some(value.to_owned()),
        (operation @ (APPEND | SUBTRACT), Some(value)) => {
            let named = value.split(',').map(str::trim);
            let others =
                present.split(',').map(str::trim).filter(|item| named.clone().all(|named| named != *item));
            Some(Vec::from_iter(others.chain(named.clone().filter(|_| operation == APPEND))).join(","))
        }
        _ => return Err(Code::INVALID_REQUEST.into()),
    };
    settings.retain(|(name, _)| config.name != **name);
    settings.extend(value.map(|value| (owned(&config.name), value)));
    Config::parse(settings)?;
    Ok(())
}

pub(crate) async fn alter(
    call: &Call,
    request: IncrementalAlterConfigsRequest,
) -> std::result::Result<IncrementalAlterConfigsResponse, Fatal> {
    let mut responses = Vec::new();
    for asked in request.resources {
        let change = |old: &Settings| {
            let mut new = old.clone();
            asked.configs.iter().try_for_each(|config| apply(&mut new, config)).map(|()| new)
        };
        let stored =
            store(call, asked.resource_type, &asked.resource_name, request.validate_only, change).await;
        let (error_code, error_message) = (call.code(&stored, TIMED_OUT), why(&stored));
        responses.push(message!(incremental_alter_configs_response::AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: asked.resource_type,
            resource_name: asked.resource_name
        }));
    }
    Ok(message!(IncrementalAlterConfigsResponse { responses }))
}
