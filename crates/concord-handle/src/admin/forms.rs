//! The JSON of fields that have another type in Rust, for `#[serde(with)]`.

/// The id of a cluster, as 32 hexadecimal digits.
pub(super) mod cluster_id {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(id: &u128, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{id:032x}"))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u128, D::Error> {
        u128::from_str_radix(&String::deserialize(deserializer)?, 16).map_err(D::Error::custom)
    }
}

/// The same, or null.
pub(super) mod optional_cluster_id {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    struct Id(#[serde(with = "super::cluster_id")] u128);

    pub(crate) fn serialize<S: Serializer>(id: &Option<u128>, serializer: S) -> Result<S::Ok, S::Error> {
        id.map(Id).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u128>, D::Error> {
        Ok(Option::<Id>::deserialize(deserializer)?.map(|id| id.0))
    }
}

/// A SHA-256 hash, in hexadecimal.
pub(super) mod sha256 {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(hash: &[u8; 32], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&const_hex::encode(hash))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<[u8; 32], D::Error> {
        const_hex::decode_to_array(String::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

/// A consistency level. Null is `leader`.
pub(super) mod consistency {
    use concord_core::options::ReadConsistency;
    use concord_remote::api::Consistency;
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};

    pub(crate) fn serialize<S: Serializer>(
        level: &ReadConsistency,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let named = match level {
            ReadConsistency::Strong => Consistency::Strong,
            ReadConsistency::Leader => Consistency::Leader,
            ReadConsistency::Eventual => Consistency::Eventual,
        };
        named.serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<ReadConsistency, D::Error> {
        Ok(match Option::<Consistency>::deserialize(deserializer)? {
            Some(Consistency::Strong) => ReadConsistency::Strong,
            Some(Consistency::Leader) | None => ReadConsistency::Leader,
            Some(Consistency::Eventual) => ReadConsistency::Eventual,
        })
    }
}
