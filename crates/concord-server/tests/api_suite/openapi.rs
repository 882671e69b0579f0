//! The OpenAPI document obeys the rules of OpenAPI 3.1, and real requests and answers fit it: generated clients depend on both.

use std::collections::BTreeSet;

use serde_json::{Value as Json, json};

use crate::api_suite::cluster::Cluster;
use crate::api_suite::wire::send;

fn document() -> Json {
    serde_json::from_str(&concord_http::openapi_json().unwrap()).unwrap()
}

/// Each operation with its path and method.
fn operations(document: &Json) -> impl Iterator<Item = (&String, &String, &Json)> {
    let paths = document["paths"].as_object().unwrap().iter();
    paths.flat_map(|(path, item)| {
        let operations = item.as_object().unwrap().iter();
        operations.map(move |(method, operation)| (path, method, operation))
    })
}

/// The rules of the Operation, Parameter and Responses Objects that a handler can break.
#[test]
fn the_document_obeys_the_specification() {
    let document = document();
    let mut ids = BTreeSet::new();
    for (path, method, operation) in operations(&document) {
        let at = format!("{method} {path}");
        let id = operation["operationId"].as_str();
        let is_name = |id: &str| {
            id.bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        };
        assert!(id.is_some_and(is_name), "{at} has the id {id:?}");
        assert!(ids.insert(id), "{at}: another operation has the id {id:?}, too");
        let in_template = path.split('{').skip(1).filter_map(|rest| rest.split('}').next());
        let mut parameters = BTreeSet::new();
        for parameter in operation["parameters"].as_array().into_iter().flatten() {
            let (name, place) = (
                parameter["name"].as_str().unwrap(),
                parameter["in"].as_str().unwrap(),
            );
            assert!(parameters.insert((place, name)), "{at} has `{name}` twice");
            let typed = parameter["content"].get("text/plain").unwrap_or(parameter);
            assert!(typed["schema"].is_object(), "{at}: `{name}` has no schema");
            assert!(
                place != "path" || parameter["required"] == true,
                "{at}: `{name}` must be required"
            );
        }
        let of_path = parameters.iter().filter(|(place, _)| *place == "path");
        assert_eq!(
            of_path.map(|(_, name)| *name).collect::<BTreeSet<_>>(),
            in_template.collect(),
            "{at}"
        );
        let responses = operation["responses"].as_object().unwrap();
        assert!(!responses.is_empty(), "{at}");
        for (status, response) in responses {
            let is_range =
                status.len() == 3 && status.ends_with("XX") && status.as_bytes()[0].is_ascii_digit();
            assert!(is_range || status.parse::<u16>().is_ok(), "{at}: {status}");
            assert!(response["description"].is_string(), "{at}: {status}");
        }
    }
}

/// What is wrong with a value by a schema, for the keywords that the document uses.
fn misfit(document: &Json, schema: &Json, value: &Json) -> Option<String> {
    if let Some(reference) = schema["$ref"].as_str() {
        let target = document.pointer(reference.trim_start_matches('#')).unwrap();
        return misfit(document, target, value);
    }
    let each = |keyword: &str| schema[keyword].as_array().into_iter().flatten();
    if let Some(wrong) = each("allOf").find_map(|part| misfit(document, part, value)) {
        return Some(wrong);
    }
    for (keyword, most) in [("oneOf", 1), ("anyOf", usize::MAX)] {
        let wrong: Vec<_> = each(keyword)
            .filter_map(|part| misfit(document, part, value))
            .collect();
        let fitting = each(keyword).count() - wrong.len();
        if schema.get(keyword).is_some() && !(1..=most).contains(&fitting) {
            return Some(format!("{value} fits {fitting} of {keyword}: {wrong:?}"));
        }
    }
    let is_a = |name: &Json| match name.as_str().unwrap() {
        "null" => value.is_null(),
        "boolean" => value.is_boolean(),
        "integer" => value.is_i64() || value.is_u64(),
        "number" => value.is_number(),
        "string" => value.is_string(),
        "array" => value.is_array(),
        "object" => value.is_object(),
        other => panic!("`{other}` is no type of JSON Schema"),
    };
    let types = &schema["type"];
    let is_typed = match types.as_array() {
        Some(names) => names.iter().any(is_a),
        None => types.is_null() || is_a(types),
    };
    if !is_typed {
        return Some(format!("{value} is not of type {types}"));
    }
    if each("enum").count() > 0 && !each("enum").any(|allowed| allowed == value) {
        return Some(format!("{value} is none of {}", schema["enum"]));
    }
    if let Some(items) = value.as_array().filter(|_| schema["items"].is_object()) {
        return items
            .iter()
            .find_map(|item| misfit(document, &schema["items"], item));
    }
    let fields = value.as_object()?;
    if let Some(missing) = each("required").find(|name| !fields.contains_key(name.as_str().unwrap())) {
        return Some(format!("{missing} is missing in {value}"));
    }
    fields.iter().find_map(|(name, field)| {
        let known = schema["properties"].get(name);
        match known.or(schema.get("additionalProperties")) {
            Some(Json::Bool(false)) => Some(format!("`{name}` is unknown")),
            Some(Json::Bool(true)) | None => None,
            Some(schema) => misfit(document, schema, field).map(|wrong| format!("{name}: {wrong}")),
        }
    })
}

/// A request that is answered with 200 or refused with 4xx: method, template of the path, target, body.
type Exchange = (&'static str, &'static str, &'static str, Json);

/// Requests about keys, in order.
fn exchanges_of_keys() -> Vec<Exchange> {
    let key = "/api/v1/kv/{key}";
    vec![
        ("put", key, "/kv/a", json!({"value": "text", "ttl": 300})),
        (
            "put",
            key,
            "/kv/b",
            json!({"value": 5, "ttl": "1h", "return_previous": true}),
        ),
        (
            "put",
            key,
            "/kv/b",
            json!({"value": [1, null], "ttl": null, "return_previous": true}),
        ),
        (
            "put",
            key,
            "/kv/c",
            json!({"value": {"n": 1.5}, "expected": "other"}),
        ),
        ("get", key, "/kv/a?with_ttl", Json::Null),
        ("get", key, "/kv/b", Json::Null),
        ("get", key, "/kv/none", Json::Null),
        ("get", "/api/v1/kv/{key}/ttl", "/kv/a/ttl", Json::Null),
        ("get", "/api/v1/kv/{key}/history", "/kv/b/history", Json::Null),
        (
            "post",
            "/api/v1/kv/{key}/touch",
            "/kv/a/touch",
            json!({"ttl": 60}),
        ),
        (
            "post",
            "/api/v1/kv/{key}/increment",
            "/kv/n/increment",
            json!({"delta": 2, "ttl": "5m"}),
        ),
        ("get", "/api/v1/kv", "/kv", Json::Null),
        ("get", "/api/v1/browse", "/browse?separators=a", Json::Null),
        (
            "post",
            "/api/v1/kv/bulk",
            "/kv/bulk",
            json!({"operations": [{"key": "d", "value": true, "ttl": 60}, {"key": "e", "value": "x"}]}),
        ),
        (
            "post",
            "/api/v1/kv/bulk/get",
            "/kv/bulk/get",
            json!({"keys": ["a", "none"]}),
        ),
        (
            "post",
            "/api/v1/kv/bulk/touch",
            "/kv/bulk/touch",
            json!({"operations": [{"key": "d", "ttl": null}, {"key": "e", "ttl": "1m"}]}),
        ),
    ]
}

/// Requests about the past, after those about keys.
fn exchanges_of_the_past() -> Vec<Exchange> {
    let preview = json!({"prefix": "b", "to_revision": 2, "dry_run": true});
    vec![
        ("get", "/api/v1/revision", "/revision?at=0s", Json::Null),
        ("get", "/api/v1/changes", "/changes?with_authors", Json::Null),
        ("get", "/api/v1/deleted", "/deleted", Json::Null),
        ("post", "/api/v1/rollback", "/rollback", preview),
        (
            "post",
            "/api/v1/revert",
            "/revert",
            json!({"revision": 3, "partial": true}),
        ),
    ]
}

/// Requests about everything else, in order.
fn exchanges_of_others() -> Vec<Exchange> {
    vec![
        (
            "post",
            "/api/v1/txn",
            "/txn",
            json!({
                "compare": [{"key": "a", "value": "text"}],
                "success": [{"put": {"key": "f", "value": 1, "ttl": 60}}, {"get": {"key": "a"}}, {"delete": {"key": "f"}}],
                "failure": [{"touch": {"key": "a", "ttl": null}}],
            }),
        ),
        (
            "post",
            "/api/v1/query",
            "/query",
            json!({"prefix": "a", "select": {"v": "value"}}),
        ),
        ("post", "/api/v1/query", "/query", json!({"verb": "delete_where"})),
        ("post", "/api/v1/leases", "/leases", json!({"ttl": 60})),
        ("post", "/api/v1/locks/{name}", "/locks/l", json!({"ttl": "30s"})),
        ("get", "/api/v1/locks/{name}", "/locks/l", Json::Null),
        (
            "post",
            "/api/v1/elections/{name}",
            "/elections/e",
            json!({"value": 1, "ttl": 30}),
        ),
        ("get", "/api/v1/elections/{name}", "/elections/e", Json::Null),
        (
            "put",
            "/api/v1/services/{service}/instances/{instance}",
            "/services/s/instances/i",
            json!({"value": ["a", 1], "ttl": 30}),
        ),
        ("get", "/api/v1/services/{service}", "/services/s", Json::Null),
    ]
}

/// Requests about an instance with a state, in order.
fn exchanges_of_states() -> Vec<Exchange> {
    let instance = "/api/v1/services/{service}/instances/{instance}";
    let drain = "/api/v1/services/{service}/instances/{instance}/drain";
    let failing = json!({"value": "v", "state": "failing", "cause": "c"});
    vec![
        ("put", instance, "/services/s/instances/j", failing),
        (
            "put",
            drain,
            "/services/s/instances/j/drain",
            json!({"reason": "r", "ttl": 60}),
        ),
        (
            "get",
            "/api/v1/services/{service}",
            "/services/s?states=true",
            Json::Null,
        ),
        ("get", "/api/v1/services", "/services?states=true", Json::Null),
        ("delete", drain, "/services/s/instances/j/drain", Json::Null),
    ]
}

/// Requests of administrators, and about the node, in order.
fn exchanges_of_administrators() -> Vec<Exchange> {
    vec![
        (
            "post",
            "/api/v1/tenants",
            "/tenants",
            json!({"id": "acme", "max_keys": "unlimited"}),
        ),
        (
            "patch",
            "/api/v1/tenants/{id}",
            "/tenants/acme",
            json!({"max_keys": 5}),
        ),
        (
            "post",
            "/api/v1/tokens",
            "/tokens",
            json!({"name": "t", "ttl": "1h"}),
        ),
        (
            "post",
            "/api/v1/tokens/{token}/rotate",
            "/tokens/t/rotate",
            json!({"grace": 60}),
        ),
        ("get", "/api/v1/tokens", "/tokens", Json::Null),
        ("get", "/api/v1/tenants/{id}", "/tenants/acme", Json::Null),
        (
            "get",
            "/api/v1/watch",
            "/watch?from_revision=1&wait=1s",
            Json::Null,
        ),
        ("get", "/api/v1/status", "/status", Json::Null),
        ("get", "/api/v1/cluster/settings", "/cluster/settings", Json::Null),
        (
            "put",
            "/api/v1/cluster/limit",
            "/cluster/limit",
            json!({"limit_bytes": null}),
        ),
    ]
}

/// A value may be text, a number or a list, and a time to live a number or text: the document must say so.
#[tokio::test]
async fn requests_and_answers_fit_the_document() {
    let cluster = Cluster::start(1).await;
    let (url, document) = (cluster.url(0), document());
    let exchanges = [
        exchanges_of_keys(),
        exchanges_of_the_past()
            .into_iter()
            .chain(exchanges_of_others())
            .collect::<Vec<_>>(),
        exchanges_of_states(),
        exchanges_of_administrators(),
    ];
    for (method, path, target, body) in exchanges.into_iter().flatten() {
        let operation = &document["paths"][path][method];
        let at = format!("{method} {target}");
        let (headers, bytes) = if body.is_null() {
            ("", Vec::new())
        } else {
            let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
            assert!(schema.is_object(), "{at} takes no body");
            assert_eq!(misfit(&document, schema, &body), None, "the body of {at}");
            (
                "content-type: application/json",
                serde_json::to_vec(&body).unwrap(),
            )
        };
        let reply = send(
            &url,
            &method.to_uppercase(),
            &format!("/api/v1{target}"),
            headers,
            &bytes,
        )
        .await;
        let answer = reply.json();
        let status = reply.status.to_string();
        let ranged = format!("{}XX", &status[..1]);
        let responses = &operation["responses"];
        let response = responses.get(&status).or(responses.get(&ranged)).unwrap();
        let schema = &response["content"]["application/json"]["schema"];
        assert!(schema.is_object(), "{at}: {status} is not documented: {answer}");
        assert_eq!(
            misfit(&document, schema, &answer),
            None,
            "{status} of {at}: {answer}"
        );
    }
    cluster.stop().await;
}

/// `system-tests/clients/generated/run` runs the generators themselves.
#[test]
fn the_document_has_no_form_that_generators_of_clients_misread() {
    fn check(value: &Json, place: &str) {
        let fields = value
            .as_object()
            .into_iter()
            .flatten()
            .map(|(name, inner)| (name.as_str(), inner));
        let inner = fields.chain(value.as_array().into_iter().flatten().map(|inner| ("", inner)));
        let variants = value["oneOf"].as_array().into_iter().flatten();
        let unnamed = variants
            .filter(|variant| variant["properties"].is_object())
            .count();
        assert!(value["allOf"].is_null() && unnamed < 2, "{place}");
        // The local variables of a function that openapi-python-client generates.
        let is_taken = ["params", "headers", "cookies", "body"]
            .iter()
            .any(|name| value["name"] == *name);
        assert!(!is_taken || value["schema"].is_null(), "{place}");
        for (name, inner) in inner {
            assert!(
                !(place.ends_with("/properties") && inner.get("default").is_some()),
                "{place}/{name}"
            );
            check(inner, &format!("{place}/{name}"));
        }
    }
    let document = document();
    check(&document, "");
    let schemas = &document["components"]["schemas"];
    assert_eq!(schemas["EventPut"]["properties"]["key"]["type"], "string");
    assert_eq!(schemas["ResultTxn"]["required"][0], "txn");
    let watch = &document["paths"]["/api/v1/watch"]["get"]["responses"]["200"];
    assert_eq!(watch["content"].as_object().unwrap().len(), 1);
}

#[tokio::test]
async fn answers_that_are_not_json_have_documented_types() {
    let cluster = Cluster::start(1).await;
    let (url, document) = (cluster.url(0), document());
    for (key, media_type) in [("t", "text/plain"), ("b", "application/octet-stream")] {
        let content = format!("content-type: {media_type}");
        let put = send(&url, "PUT", &format!("/api/v1/kv/{key}"), &content, b"x").await;
        assert_eq!(put.status, 200);
    }
    for (path, target, media_type) in [
        ("/api/v1/kv/{key}", "/kv/t", "text/plain"),
        ("/api/v1/kv/{key}", "/kv/b", "application/octet-stream"),
        ("/api/v1/usage", "/usage", "application/x-ndjson"),
        ("/api/v1/usage", "/usage?format=csv", "text/csv"),
    ] {
        let accept = format!("accept: {media_type}");
        let reply = send(&url, "GET", &format!("/api/v1{target}"), &accept, b"").await;
        let found = reply.header("content-type").unwrap().split(';').next();
        assert_eq!((reply.status, found), (200, Some(media_type)), "{target}");
        let response = &document["paths"][path]["get"]["responses"]["200"];
        let content = response.get("x-other-content").unwrap_or(&response["content"]);
        assert_eq!(
            content[media_type]["schema"]["type"], "string",
            "{target}: {response}"
        );
    }
    cluster.stop().await;
}

/// A path with something in each of its places, and the query that it needs.
fn target_of(path: &str, operation: &Json) -> String {
    let segments = path
        .split('/')
        .map(|segment| if segment.starts_with('{') { "1" } else { segment });
    let needed = operation["parameters"].as_array().into_iter().flatten();
    let needed = needed.filter(|parameter| parameter["in"] == "query" && parameter["required"] == true);
    let query = needed.map(|parameter| format!("{}=1", parameter["name"].as_str().unwrap()));
    format!(
        "{}?{}",
        segments.collect::<Vec<_>>().join("/"),
        query.collect::<Vec<_>>().join("&")
    )
}

/// A client that sends such a header relies on it. None of them has the value that any route takes.
#[tokio::test]
async fn no_write_ignores_a_condition_or_an_idempotency_key() {
    let cluster = Cluster::start(1).await;
    let (url, document) = (cluster.url(0), document());
    // They change no data.
    let reads = [
        "/api/v1/kv/bulk/get",
        "/api/v1/backups",
        "/api/v1/backups/{name}/verify",
        "/api/v1/cluster/members",
        "/api/v1/cluster/members/{id}/promote",
        "/api/v1/cluster/snapshot",
        "/api/v1/cluster/transfer",
    ];
    for (path, method, operation) in operations(&document) {
        if method == "get" || reads.contains(&path.as_str()) {
            continue;
        }
        let target = target_of(path, operation);
        for (name, headers) in [
            ("if-unmodified-since", "if-unmodified-since: yesterday"),
            ("idempotency-key", "idempotency-key: a\r\nidempotency-key: b"),
        ] {
            let reply = send(&url, &method.to_uppercase(), &target, headers, b"").await;
            let details = &reply.json()["error"]["details"];
            assert_eq!(
                (reply.status, &details["header"]),
                (400, &json!(name)),
                "{method} {target}: {}",
                reply.json()
            );
        }
    }
    cluster.stop().await;
}
