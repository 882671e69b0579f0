//! Words the warnings about tokens and tenants that come before a restore.

use concord_auth::policy::{Policy, TokenChanges};
use concord_core::Store;
use concord_core::machine::Machine as _;
use concord_core::view::ReadView;
use concord_kv::backup::AccessChanges;
use concord_kv::interface::backup_policy;
use concord_raft::archive::{Archive, Catalog, Point, Replay};
use concord_raft::backup::BackupFile;
use concord_raft::os::OsClock;
use concord_raft::ports::Clock as _;

const NAMED_MAX: usize = 20;
const UNKNOWN: &str = "tokens of the backup are valid with the rights that they had then, even if they were revoked or rotated since";

fn of_tokens(tokens: TokenChanges) -> Vec<String> {
    let mut access = AccessChanges::default();
    access.tokens = tokens;
    warnings(&access)
}

pub(super) fn warnings(access: &AccessChanges) -> Vec<String> {
    let tenants = match access.keeps_policy {
        true => "tenants get keys of the backup that were not theirs",
        false => "tenants are replaced by another tenant that has their id in the backup",
    };
    let lists = [
        (
            "the restore makes tokens valid again",
            &access.tokens.revived,
            ". Revoke them if necessary",
        ),
        (
            "the restore makes old secrets valid again",
            &access.tokens.old_secrets,
            ". Rotate them again",
        ),
        (
            "the restore ends tokens that the backup lacks",
            &access.tokens.ended,
            "",
        ),
        (
            "the restore returns rights to tokens",
            &access.tokens.gained_rights,
            ". Take them again if necessary, or use --keep-policy",
        ),
        (
            "the restore takes rights from tokens",
            &access.tokens.lost_rights,
            "",
        ),
        (tenants, &access.other_tenants, ""),
    ];
    let named = lists
        .into_iter()
        .filter_map(|(what, names, advice)| listed(what, names, advice));
    let locked_out = "warning: you lose access: your credentials do not have the permission admin in the backup. \
                          Afterwards you need those of an administrator of the backup, or auth.recover_root. To prevent \
                          that, use --keep-policy";
    let flagged = access.caller_loses_access.then(|| locked_out.to_owned());
    named.chain(flagged).collect()
}

/// Returns the warning for a restore whose effect on tokens cannot be found out.
pub(super) fn unknown() -> String {
    format!("warning: {UNKNOWN}, and other tokens are not. Check `concord token list` afterwards")
}

/// Compares the tokens of an earlier state with those of the newest state of its archive.
pub(super) fn since(archive: &Archive, catalog: &Catalog, earlier: &BackupFile) -> Vec<String> {
    let Ok(earlier) = backup_policy(earlier) else {
        return vec![unknown()];
    };
    if Policy::of(&earlier).has_no_tokens() == Ok(true) {
        return Vec::new();
    }
    let newest = Replay::<Store>::to(archive, catalog, Point::End, u64::MAX).ok();
    match newest.and_then(|newest| changes(&newest.view(), &earlier)) {
        Some(changes) => of_tokens(changes),
        None => all_of(&earlier),
    }
}

/// Warns of all tokens of a backup, which cannot know what was revoked after it.
pub(super) fn in_backup(file: &BackupFile) -> Vec<String> {
    backup_policy(file).map_or_else(|_| vec![unknown()], |view| all_of(&view))
}

fn all_of(view: &ReadView) -> Vec<String> {
    let Some(all) = changes(&Store::empty().view(), view) else {
        return vec![unknown()];
    };
    let advice = ". Revoke them if necessary. No other token works";
    listed(UNKNOWN, &all.revived, advice).into_iter().collect()
}

fn changes(before: &ReadView, after: &ReadView) -> Option<TokenChanges> {
    Policy::of(before)
        .token_changes(&Policy::of(after), OsClock.now())
        .ok()
}

fn listed(what: &str, names: &[String], advice: &str) -> Option<String> {
    let (count, named) = (names.len(), names.chunks(NAMED_MAX).next()?.join(", "));
    let more = if count > NAMED_MAX { " and others" } else { "" };
    Some(format!("warning: {what} ({count}): {named}{more}{advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_is_counted_and_an_empty_one_is_left_out() {
        let mut tokens = TokenChanges::default();
        tokens.revived = (10..40).map(|id| id.to_string()).collect();
        let warnings = of_tokens(tokens);
        let [warning] = &warnings[..] else {
            panic!("{warnings:?}")
        };
        assert!(
            warning.contains("(30): 10, 11,") && warning.contains("29 and others."),
            "{warning}"
        );
    }
}
