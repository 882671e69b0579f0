//! The settings that apply to the whole cluster, and the limit of its store.

use concord_core::ids::Millis;
use concord_core::settings::{Settings, SettingsChange};
use serde::{Deserialize, Serialize};

/// Asks for the settings.
#[derive(Clone, Copy, Debug)]
pub struct ReadSettings;

/// The settings that apply to the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schema", schema(as = Settings))]
pub struct SettingsBody {
    /// The maximum size of a value in bytes.
    pub value_bytes_max: u64,
    /// The limits of the history. The strictest one decides.
    pub compaction: CompactionBody,
}

/// The limits of the history. Null: no limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schema", schema(as = Compaction))]
pub struct CompactionBody {
    /// The maximum age in milliseconds.
    pub keep_ms: Option<u64>,
    /// The maximum number of revisions.
    pub keep_revisions: Option<u64>,
    /// The maximum size of old versions and changes, in bytes.
    pub keep_bytes: Option<u64>,
}

impl From<Settings> for SettingsBody {
    fn from(settings: Settings) -> Self {
        let Settings {
            value_bytes_max,
            compaction,
        } = settings;
        Self {
            value_bytes_max,
            compaction: CompactionBody {
                keep_ms: compaction.keep_ms.map(Millis::get),
                keep_revisions: compaction.keep_revisions,
                keep_bytes: compaction.keep_bytes,
            },
        }
    }
}

/// The settings to change. Missing ones stay as they are.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schema(as = ChangeSettingsBody))]
pub struct ChangeSettings {
    /// The maximum size of a value in bytes.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(nullable = false))]
    pub value_bytes_max: Option<u64>,
    /// The limits of the history.
    #[serde(default)]
    pub compaction: ChangeCompaction,
    /// The idempotency key of the write. A route has it in a header.
    #[serde(skip)]
    pub idempotency_key: Option<Vec<u8>>,
}

/// The limits of the history to change. Missing ones stay as they are. Null: no limit.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ChangeCompaction {
    /// The maximum age in milliseconds.
    #[serde(
        default,
        rename = "keep_ms",
        deserialize_with = "given",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(feature = "schema", schema(value_type = Option<u64>))]
    pub millis: Option<Option<u64>>,
    /// The maximum number of revisions.
    #[serde(
        default,
        rename = "keep_revisions",
        deserialize_with = "given",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(feature = "schema", schema(value_type = Option<u64>))]
    pub revisions: Option<Option<u64>>,
    /// The maximum size of old versions and changes, in bytes.
    #[serde(
        default,
        rename = "keep_bytes",
        deserialize_with = "given",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(feature = "schema", schema(value_type = Option<u64>))]
    pub bytes: Option<Option<u64>>,
}

/// Reads a field that is present. With this function, serde does not treat null as a missing field.
fn given<'de, T: Deserialize<'de>, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

impl From<&ChangeSettings> for SettingsChange {
    fn from(body: &ChangeSettings) -> Self {
        let mut change = Self::NONE;
        if let Some(bytes) = body.value_bytes_max {
            change = change.value_bytes_max(bytes);
        }
        if let Some(bound) = body.compaction.millis {
            change = change.keep_ms(bound.map(Millis::new));
        }
        if let Some(bound) = body.compaction.revisions {
            change = change.keep_revisions(bound);
        }
        if let Some(bound) = body.compaction.bytes {
            change = change.keep_bytes(bound);
        }
        change
    }
}

/// A new limit of the store's size.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schema(as = LimitBody))]
pub struct SetLimit {
    /// The limit in bytes, at least 1,048,576. Null: the limit follows the memory of the voters.
    #[serde(deserialize_with = "Option::deserialize")]
    pub limit_bytes: Option<u64>,
}
