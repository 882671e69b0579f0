//! The instances of services in the format of Prometheus's `http_sd_configs`.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use std::num::NonZeroU16;

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::uri::Authority;
use concord_kv::recipes::Instance;
use concord_remote::api::ValueBody;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};

use crate::extract::app::{App, ReadParams};
use crate::extract::params::Query;
use crate::respond::answer::with_body;
use crate::respond::error::ApiResult;
use crate::routes::docs::ReadRefusals;

/// The services whose instances are targets.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct TargetsParams {
    /// Only this service. Without it, all services that `GET /services` lists.
    service: Option<String>,
}

/// One instance, as a group of targets.
#[derive(Debug, PartialEq, Serialize, ToSchema)]
pub(crate) struct TargetGroup {
    /// The address of the instance.
    targets: Vec<String>,
    /// The labels of the instance, with `__meta_concord_service` and `__meta_concord_instance`.
    labels: BTreeMap<String, String>,
}

/// Lists instances as targets for the `http_sd_configs` of Prometheus.
///
/// The value of an instance is its address, such as `10.0.0.7:9100`, or a document with the fields `address`, `port` and
/// `labels`. `port` applies if the address has none. An instance without an address is left out. The response is a bare list, as Prometheus expects it.
#[utoipa::path(
    get, path = "/api/v1/prometheus/targets", tag = "services",
    params(TargetsParams, ReadParams),
    responses(
        (status = 200, description = "One group for each instance", body = Vec<TargetGroup>),
        ReadRefusals))]
pub(crate) async fn prometheus_targets(
    app: App,
    Query(params, common, _): Query<TargetsParams, ReadParams>,
) -> ApiResult {
    let before = app.concord.revision();
    let registry = app.concord.registry().plan(app.plan(&common)?);
    let read = async {
        let is_named = params.service.is_some();
        let services = match params.service {
            Some(service) => vec![service],
            None => registry
                .services()
                .await?
                .into_iter()
                .map(|(name, _)| name)
                .collect(),
        };
        let mut groups = Vec::new();
        for service in services {
            let instances = match registry.instances(&service).await {
                // Any client can write a key that begins like those of instances.
                Err(error) if !is_named && error.kind() == concord_kv::ErrorKind::InvalidRequest => continue,
                instances => instances?,
            };
            groups.extend(
                instances
                    .iter()
                    .filter_map(|instance| group_of(&service, instance)),
            );
        }
        Ok::<_, concord_kv::Error>(groups)
    };
    let groups = concord_kv::interface::counted_once(read).await?;
    // Cannot fail, because the groups contain only text.
    let json = serde_json::to_vec(&groups).unwrap_or_default();
    Ok(with_body(
        Body::from(json),
        HeaderValue::from_static("application/json"),
        before,
    ))
}

/// The longest JSON that becomes a tree, which can take a hundred times its memory.
const TREE_BYTES_MAX: usize = 64 << 10;

/// The fields of a value that describe a target.
#[derive(Deserialize)]
struct TargetFields<'a> {
    #[serde(borrow)]
    address: Option<&'a RawValue>,
    #[serde(borrow)]
    port: Option<&'a RawValue>,
    #[serde(borrow)]
    labels: Option<&'a RawValue>,
}

/// Parses the JSON of an instance. Of a large one, it keeps only the fields of a target that are not large themselves.
fn target_of(json: &str) -> Option<Json> {
    if json.len() <= TREE_BYTES_MAX {
        return serde_json::from_str(json).ok();
    }
    let TargetFields {
        address,
        port,
        labels,
    } = serde_json::from_str(json).ok()?;
    let small = [("address", address), ("port", port), ("labels", labels)]
        .into_iter()
        .filter_map(|(name, field)| {
            let json = field
                .map(RawValue::get)
                .filter(|json| json.len() <= TREE_BYTES_MAX)?;
            Some((name, serde_json::from_str::<Json>(json).ok()?))
        });
    Some(small.collect())
}

fn group_of(service: &str, instance: &Instance) -> Option<TargetGroup> {
    let value = match instance.value.as_text() {
        // The command line registers a document as text.
        Some(text) => target_of(text).or_else(|| (text.len() <= TREE_BYTES_MAX).then(|| Json::from(text)))?,
        None if instance.value.format() == concord_core::value::ValueFormat::Binary => return None,
        None => target_of(&serde_json::to_string(&ValueBody::new(&instance.value)).ok()?)?,
    };
    let mut group = TargetGroup::of(&value)?;
    group
        .labels
        .insert("__meta_concord_service".to_owned(), service.to_owned());
    group
        .labels
        .insert("__meta_concord_instance".to_owned(), instance.instance.clone());
    Some(group)
}

impl TargetGroup {
    /// Returns `None` if the value has no usable address. One invalid label would make Prometheus reject all targets.
    fn of(value: &Json) -> Option<Self> {
        let address = value.get("address").unwrap_or(value).as_str()?.trim();
        let address = with_port(address, value.get("port").and_then(port_of));
        let labels = value
            .get("labels")
            .and_then(Json::as_object)
            .into_iter()
            .flatten();
        let labels = labels.filter_map(|(name, value)| Some((label_name(name)?, label_value(value)?)));
        is_address(&address).then(|| Self {
            targets: vec![address],
            labels: labels.collect(),
        })
    }
}

/// Appends the port to an address that has none. A host without any port stays a target, because Prometheus has a default.
fn with_port(address: &str, port: Option<NonZeroU16>) -> String {
    let Some(port) = port else {
        return address.to_owned();
    };
    if address.parse::<Ipv6Addr>().is_ok() {
        return format!("[{address}]:{port}");
    }
    if address
        .parse::<Authority>()
        .is_ok_and(|authority| authority.host() == address)
    {
        return format!("{address}:{port}");
    }
    address.to_owned()
}

fn port_of(value: &Json) -> Option<NonZeroU16> {
    label_value(value)?.trim().parse().ok()
}

/// Returns whether a text is a host, with or without a port.
fn is_address(text: &str) -> bool {
    let Ok(authority) = text.parse::<Authority>() else {
        return false;
    };
    let has_valid_port = authority.port_u16().is_some() || authority.host() == text;
    !authority.host().is_empty() && has_valid_port && !text.contains('@')
}

fn label_name(name: &str) -> Option<String> {
    let starts_well = name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_');
    let is_valid = starts_well
        && name
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
    is_valid.then(|| name.to_owned())
}

fn label_value(value: &Json) -> Option<String> {
    match value {
        Json::String(text) => Some(text.clone()),
        Json::Number(_) | Json::Bool(_) => Some(value.to_string()),
        Json::Null | Json::Array(_) | Json::Object(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_host_with_an_optional_port_is_an_address() {
        for address in ["10.0.0.7:80", "[::1]:9100", "web-1.example", " web:80\n"] {
            let group = TargetGroup::of(&json!(address)).unwrap();
            assert_eq!(group.targets, [address.trim()]);
        }
        for address in [
            "",
            ":80",
            "web:",
            "web:http",
            "web:70000",
            "http://web:80",
            "web/x",
            "a b",
            "me@web:80",
        ] {
            assert_eq!(TargetGroup::of(&json!(address)), None, "{address}");
        }
        for value in [
            json!(80),
            json!(null),
            json!({"port": 80}),
            json!({"address": 7}),
            json!(["web:80"]),
        ] {
            assert_eq!(TargetGroup::of(&value), None, "{value}");
        }
    }

    #[test]
    fn the_field_port_completes_an_address_without_one() {
        for (address, port, target) in [
            ("10.0.0.1", json!(9100), "10.0.0.1:9100"),
            ("web", json!("9100"), "web:9100"),
            ("[::1]", json!(9100), "[::1]:9100"),
            ("::1", json!(9100), "[::1]:9100"),
            ("web:80", json!(9100), "web:80"),
            ("[::1]:80", json!(9100), "[::1]:80"),
            ("web", json!(null), "web"),
            ("web", json!(0), "web"),
            ("web", json!(70_000), "web"),
            ("web", json!("http"), "web"),
        ] {
            let group = TargetGroup::of(&json!({"address": address, "port": port})).unwrap();
            assert_eq!(group.targets, [target]);
        }
        for address in ["", "web:", "a b", "me@web"] {
            assert_eq!(
                TargetGroup::of(&json!({"address": address, "port": 80})),
                None,
                "{address}"
            );
        }
    }

    #[test]
    fn labels_are_text_and_invalid_ones_are_left_out() {
        let labels =
            json!({"zone": "a\"\n", "id": "007", "shard": 3, "new": true, "a-b": "x", "1": "x", "list": []});
        let group = TargetGroup::of(&json!({"address": "web:80", "labels": labels})).unwrap();
        let expected = json!({"zone": "a\"\n", "id": "007", "shard": "3", "new": "true"});
        assert_eq!(json!(group.labels), expected);
    }
}
