//! Conditions of writes, given in the query or in HTTP headers. A request has at most one.

use std::collections::BTreeMap;

use axum::extract::FromRequestParts;
use axum::http::header::{IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName};
use concord_core::command::Condition;
use concord_core::ids::Revision;
use concord_core::{Document, Expression};
use concord_kv::document::{document_to_json, packed_from_json};
use concord_query::expression::Parameters;
use concord_query::limits::PARAMETER_BYTES_MAX;
use concord_remote::api::{ConditionParams, Format};
use serde_json::value::RawValue;
use utoipa::IntoParams;

use crate::respond::error::{ApiError, ApiResult};
use crate::respond::tag::version_of;
use crate::respond::value::value_of;
use concord_kv::ErrorKind;

/// The longest text of `params`. It leaves room for escapes and spaces.
const PARAMS_TEXT_BYTES_MAX: usize = 16 * PARAMETER_BYTES_MAX;

/// The headers that can contain a condition. Used only in the OpenAPI document.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "read by the document only")]
pub(crate) struct ConditionHeaders {
    /// An `ETag`: write only if the key still has it. `*`: write only if the key exists.
    #[param(rename = "If-Match")]
    if_match: Option<String>,
    /// `*`: write only if the key does not exist.
    #[param(rename = "If-None-Match")]
    if_none_match: Option<String>,
}

/// The condition of a request, collected from its headers, its query and its body.
#[derive(Debug, Default)]
pub(crate) struct Conditions(Option<Condition>);

impl Conditions {
    /// Adds a condition. Fails if there already is one.
    pub(crate) fn add(&mut self, condition: Condition) -> ApiResult<()> {
        match self.0.replace(condition) {
            None => Ok(()),
            Some(_) => Err(ApiError::invalid_request(
                "a request can have only one condition: use a transaction for more",
            )),
        }
    }

    /// Adds the condition of the query.
    pub(crate) fn with(mut self, params: &ConditionParams) -> ApiResult<Self> {
        if params.absent {
            self.add(Condition::Absent)?;
        }
        if params.present {
            self.add(Condition::Present)?;
        }
        if let Some(revision) = params.mod_revision {
            self.add(Condition::ModRevisionIs(Revision::new(revision)))?;
        }
        if let Some(version) = params.version {
            self.add(Condition::VersionIs(version))?;
        }
        if let Some(expression) = predicate(params.only_where.as_deref(), params.params.as_deref())? {
            self.add(Condition::Predicate(expression))?;
        }
        match &params.expected {
            Some(text) => {
                let value: &RawValue = serde_json::from_str(text).map_err(|error| {
                    ApiError::invalid_request(format!("query parameter `expected` is not JSON: {error}"))
                        .with("parameter", "expected".to_owned())
                })?;
                self.add(expected(value, params.expected_format)?)?;
            }
            None if params.expected_format.is_some() => {
                return Err(ApiError::invalid_request(
                    "expected_format has no effect without expected",
                ));
            }
            None => {}
        }
        Ok(self)
    }

    /// Returns the condition, if there is one.
    pub(crate) fn get(self) -> Option<Condition> {
        self.0
    }
}

/// Reads `params`: the values for names in expressions, as a JSON object.
pub(crate) fn bindings(params: Option<&str>) -> ApiResult<BTreeMap<String, Document>> {
    let Some(text) = params else {
        return Ok(BTreeMap::new());
    };
    let too_large = || {
        let message = format!(
            "`params` is too large: the limit is {PARAMETER_BYTES_MAX} bytes for all values, so split the request"
        );
        ApiError::invalid_request(message).with("limit_bytes", PARAMETER_BYTES_MAX as u64)
    };
    let invalid = |reason: &str| ApiError::invalid_request(format!("`params` must be a JSON object{reason}"));
    if text.len() > PARAMS_TEXT_BYTES_MAX {
        return Err(too_large());
    }
    // The size is checked before there is a tree, which can take a hundred times the memory.
    let packed = packed_from_json(text).map_err(|error| invalid(&format!(": {error}")))?;
    if packed.len() > PARAMETER_BYTES_MAX {
        return Err(too_large());
    }
    match Document::decode(&packed) {
        Ok(Document::Object(values)) => Ok(values),
        Ok(_) | Err(_) => Err(invalid("")),
    }
}

/// Reads `where` and its `params`.
#[inline]
pub(crate) fn predicate(text: Option<&str>, params: Option<&str>) -> ApiResult<Option<Expression>> {
    if text.is_none() && params.is_none() {
        return Ok(None);
    }
    let mut parameters = Parameters::new();
    for (name, value) in bindings(params)? {
        parameters.bind(&name, &document_to_json(&value))?;
    }
    Ok(parameters.predicate(text)?)
}

/// Returns the condition that the stored value equals `value`.
pub(crate) fn expected(value: &RawValue, format: Option<Format>) -> ApiResult<Condition> {
    value_of(value, format).map(Condition::ValueIs)
}

impl<S: Sync> FromRequestParts<S> for Conditions {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        let headers = &parts.headers;
        let mut conditions = Self::default();
        if let Some(tag) = single(headers, &IF_MATCH)? {
            conditions.add(match tag {
                "*" => Condition::Present,
                tag => Condition::ModRevisionIs(entity_tag(tag)?),
            })?;
        }
        match single(headers, &IF_NONE_MATCH)? {
            None => {}
            Some("*") => conditions.add(Condition::Absent)?,
            Some(_) => return Err(unsupported(IF_NONE_MATCH.as_str())),
        }
        refuse_dates(headers)?;
        Ok(conditions)
    }
}

/// Rejects requests with conditions, for endpoints that accept none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NoConditions;

impl<S: Sync> FromRequestParts<S> for NoConditions {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        for name in [IF_MATCH, IF_NONE_MATCH] {
            if parts.headers.contains_key(&name) {
                return Err(unsupported(name.as_str()));
            }
        }
        refuse_dates(&parts.headers)?;
        Ok(Self)
    }
}

/// Rejects conditions with dates, because records have no modification date.
fn refuse_dates(headers: &HeaderMap) -> ApiResult<()> {
    for name in [IF_UNMODIFIED_SINCE, IF_MODIFIED_SINCE] {
        if headers.contains_key(&name) {
            return Err(unsupported(name.as_str()));
        }
    }
    Ok(())
}

/// Returns the error for a condition that is not supported. Ignoring it would change the meaning of the request.
fn unsupported(name: &str) -> ApiError {
    let message = format!("header {name} or its value is not supported here; nothing was written");
    ApiError::new(ErrorKind::Unsupported, message)
        .with("header", name.to_owned())
        .advice("write a version in quotes, such as \"5\", or leave the header out")
}

fn single<'a>(headers: &'a HeaderMap, name: &HeaderName) -> ApiResult<Option<&'a str>> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(value), None) => match value.to_str() {
            Ok(text) => Ok(Some(text.trim())),
            Err(_) => Err(unsupported(name.as_str())),
        },
        (Some(_), Some(_)) => Err(unsupported(name.as_str())),
    }
}

/// Returns the revision in an entity tag of this interface.
fn entity_tag(tag: &str) -> ApiResult<Revision> {
    version_of(tag).ok_or_else(|| unsupported(IF_MATCH.as_str()))
}
