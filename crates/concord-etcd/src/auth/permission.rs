//! Permissions of etcd and those of Concord, in both directions.

use bytes::Bytes;
use concord_auth::{Permission as Right, Permissions};
use concord_core::KeyRange;
use concord_kv::access::RoleInfo;

use crate::pb::authpb::Permission;
use crate::pb::authpb::permission::Type;

const READ: Permissions = Permissions::of(&[Right::Read]);
const WRITE: Permissions = Permissions::of(&[Right::Write]);
const WRITE_AND_DELETE: Permissions = Permissions::of(&[Right::Write, Right::Delete]);

/// The end of a range that has none. Also the smallest key.
const OPEN: &[u8] = b"\0";

/// Returns the permissions that a request asks for. `None` if their type is unknown.
pub(crate) fn asked(permission: &Permission) -> Option<Permissions> {
    Some(match Type::try_from(permission.perm_type).ok()? {
        Type::Read => READ,
        Type::Write => WRITE_AND_DELETE,
        Type::Readwrite => READ.union(WRITE_AND_DELETE),
    })
}

/// Returns the range of keys from `key` to before `range_end`. Without an end it is this key alone.
pub(crate) fn range_of(key: Bytes, range_end: Bytes) -> KeyRange {
    match &range_end[..] {
        b"" => {
            let behind = [&key, OPEN].concat();
            KeyRange::between(key, behind)
        }
        OPEN => KeyRange::from(key),
        _ => KeyRange::between(key, range_end),
    }
}

/// Returns the permissions of a role, in the order of their keys. etcd has no form for patterns such as `a*b`, nor for
/// the right to write but not to delete: patterns are omitted, and either right to write appears as WRITE.
pub(super) fn granted(role: &RoleInfo) -> Vec<Permission> {
    let everywhere = [(KeyRange::all(), role.permissions)];
    let narrowed = role
        .acls
        .iter()
        .filter_map(|(pattern, most)| Some((pattern.range()?, most.intersection(role.permissions))));
    let areas: Vec<(KeyRange, Permissions)> = match role.acls.is_empty() {
        true => everywhere.into(),
        false => narrowed.collect(),
    };
    let mut granted: Vec<Permission> = areas
        .iter()
        .filter_map(|(range, rights)| shown(range, *rights))
        .collect();
    granted.sort_by(|one, other| (&one.key, &one.range_end).cmp(&(&other.key, &other.range_end)));
    granted
}

fn shown(range: &KeyRange, rights: Permissions) -> Option<Permission> {
    let perm_type = match (rights.covers(READ), rights.covers(WRITE)) {
        (true, true) => Type::Readwrite,
        (true, false) => Type::Read,
        (false, true) => Type::Write,
        (false, false) => return None,
    };
    let range_end = match range.end() {
        None => OPEN,
        Some(end) if end.strip_prefix(range.start()) == Some(OPEN) => b"",
        Some(end) => end,
    };
    // No key is empty, so etcd and its clients begin the range of all keys with the smallest one.
    let start = match range.start() {
        b"" => OPEN,
        start => start,
    };
    Some(Permission {
        perm_type: perm_type.into(),
        key: Bytes::copy_from_slice(start),
        range_end: Bytes::copy_from_slice(range_end),
    })
}

#[cfg(test)]
mod tests {
    use concord_auth::{Name, Pattern};

    use super::*;

    fn permission(perm_type: Type, key: &'static str, range_end: &'static str) -> Permission {
        Permission {
            perm_type: perm_type.into(),
            key: key.into(),
            range_end: range_end.into(),
        }
    }

    fn role(permissions: Permissions, acls: Vec<(Pattern, Permissions)>) -> RoleInfo {
        RoleInfo {
            name: Name::new("r").unwrap(),
            permissions,
            acls,
            is_builtin: false,
        }
    }

    #[test]
    fn each_permission_comes_back_as_it_was_given() {
        for (perm_type, key, range_end) in [
            (Type::Read, "a", ""),
            (Type::Write, "a", "b"),
            (Type::Readwrite, "a", "c"),
            (Type::Readwrite, "a*", ""),
            (Type::Read, "a", "\0"),
            (Type::Read, "\0", "\0"),
            (Type::Write, "foo/", "foo0"),
        ] {
            let given = permission(perm_type, key, range_end);
            let keys = Pattern::of_range(&range_of(given.key.clone(), given.range_end.clone())).unwrap();
            let rights = asked(&given).unwrap();
            assert_eq!(granted(&role(rights, vec![(keys, rights)])), [given]);
        }
        let all = range_of("\0".into(), "\0".into());
        assert_eq!(Pattern::of_range(&all).unwrap(), Pattern::new("*").unwrap());
    }

    #[test]
    fn an_unknown_type_is_no_permission() {
        let odd = Permission {
            perm_type: 7,
            ..permission(Type::Read, "a", "")
        };
        assert_eq!(asked(&odd), None);
    }

    #[test]
    fn a_role_shows_at_most_what_it_grants() {
        let all = |pattern: &'static str| (Pattern::new(pattern).unwrap(), Permissions::ALL);
        assert_eq!(granted(&role(Permissions::NONE, Vec::new())), []);
        assert_eq!(
            granted(&role(Permissions::ALL, Vec::new())),
            [permission(Type::Readwrite, "\0", "\0")]
        );
        let narrowed = role(
            READ,
            vec![
                all("b*"),
                all("a"),
                all("c*d"),
                (Pattern::new("e").unwrap(), WRITE),
            ],
        );
        let expected = [permission(Type::Read, "a", ""), permission(Type::Read, "b", "c")];
        assert_eq!(granted(&narrowed), expected);
    }
}
