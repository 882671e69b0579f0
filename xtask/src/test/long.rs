//! The tests of `cargo xtask test --long` and `--longest`.
//!
//! An integration test belongs here if it starts many processes, takes more than about two seconds of processor time, or
//! waits for more than six. Unit tests never do.

/// A test is long if its name contains one of these texts.
pub(super) const TESTS: &[&str] = &[
    // The server, as processes.
    "cli::backups::",
    "cli::delivery::",
    "cli::directory::",
    "cli::encryption::",
    "cli::exports::",
    "cli::expressions::",
    "cli::import_plans::",
    "cli::imports::",
    "cli::jobs::",
    "cli::leases::",
    "cli::listings::",
    "cli::locked_jobs::no_process_outlives_a_signal_or_the_lock",
    "cli::outages::",
    "cli::programs::",
    "cli::recipes::",
    "cli::reference::",
    "cli::registration_checks::",
    "cli::registrations::",
    "cli::restores::",
    "cli::saved_files::",
    "cli::starts::the_service_for_tenants_runs_as_one_process_and_as_three",
    "cli::starts::the_start_with_rust_follows_its_setting_and_its_instances",
    "cli::tenants::",
    "cli::tls::",
    "cluster::aging::",
    "cluster::chaos::",
    "cluster::crash::",
    "cluster::etcd_tools::",
    "cluster::histories::",
    "cluster::in_flight::",
    "cluster::jobs::",
    "cluster::kube::",
    "cluster::multicast::",
    "cluster::operators_day::",
    "cluster::recovery::",
    "cluster::self_repair::",
    "cluster::shared::",
    "cluster::slow_disks::",
    "health::files::",
    "health::line_is_ok_exactly_if_its_promise_holds::",
    "s3::instances::",
    "s3::manual::",
    "every_case_holds_for_three_server_processes",
    "an_export_equals_its_source_and_its_copy_until_one_changes",
    "an_incomplete_input_deletes_and_empties_nothing",
    "scans_follow_cursors_in_both_directions_at_one_revision",
    "under_the_name_etcd_only_members_enter_and_none_becomes_a_second_cluster",
    "a_follower_far_behind_catches_up_by_snapshot_under_load",
    "a_member_that_lost_its_disk_is_refused_and_rejoins_as_a_fresh_one",
    "members_join_lead_and_leave_by_the_command_line",
    "a_watch_survives_the_nodes_that_serve_it",
    // The server, in the process of the test.
    "access::modes::only_a_stated_off_opens_a_protected_cluster",
    "etcd_22386_a_node_without_its_cluster_judges_as_before",
    "hidden_keys_change_no_answer_from_memory",
    "hidden_keys_change_no_answer_from_the_archive",
    "the_jobs_of_a_lost_worker_run_in_groups_of_half_their_number",
    "a_renewal_releases_no_claim_that_is_newer_than_its_list",
    "every_operation_reserves_what_it_causes",
    "every_retry_gets_its_first_answer",
    "a_claim_whose_answer_was_lost_returns_while_its_worker_lives",
    "the_producer_and_the_worker_of_the_manual_run",
    "every_path_authenticates_its_caller",
    "nothing_outside_the_rights_is_shown_or_changed",
    "deep_nesting_is_refused_wherever_a_document_can_stand",
    "poisonous_texts_are_refused_wherever_they_can_stand",
    "every_case_holds_for_three_embedded_nodes",
    "every_case_holds_for_guests_and_for_one_that_has_taken_over",
    "a_node_joins_a_cluster_through_one_gossip_address",
    "a_change_of_leader_shortens_no_lease",
    "a_held_lease_outlives_its_time_and_ends_when_dropped",
    "a_cluster_keeps_a_set_number_of_voters_and_shrinks_to_one_node",
    "a_member_that_is_silent_for_too_long_is_removed_if_that_is_asked_for",
    "an_old_data_directory_is_opened_goes_on_and_stays_whole",
    "recipes_work_over_http_on_three_nodes",
    "a_guard_survives_a_change_of_the_leader_but_not_the_loss_of_the_cluster",
    "one_holds_at_a_time_and_tokens_grow_on_three_nodes",
    "a_restore_goes_on_across_leaders",
    "an_interrupted_restore_leaves_nothing_and_is_begun_again",
    "writes_over_a_quota_append_no_entries",
    "clients_of_etcd_need_the_same_certificates",
    "a_slow_watcher_misses_nothing",
    "a_backup_that_breaks_off_in_the_middle_leaves_nothing",
    "another_region_a_busy_server_and_a_missing_one_give_different_errors",
    "a_large_backup_goes_and_comes_in_parts",
    "a_server_that_restarts_does_not_end_a_long_upload",
    // The embedded store.
    "a_backup_during_the_stop_and_a_write_after_it_log_no_error",
    // Raft.
    "cluster::disk_size::",
    "after_a_minute_without_a_quorum_every_instance_names_the_recovery",
    "nodes_that_appear_one_by_one_under_a_name_form_one_cluster",
    "nodes_with_one_name_survive_each_accident",
    "seeds_with_ids_survive_each_accident",
    "an_interrupted_recovery_can_be_repeated",
    "a_leader_that_missed_a_removal_does_not_use_the_id_again",
    "slow_and_dead_replicas_delay_no_commit_and_do_not_let_the_log_grow",
    "a_dead_member_holds_the_cluster_back_until_it_is_removed",
    "a_rolling_deploy_with_empty_directories_keeps_the_voters",
    "twenty_members_scale_to_three_although_all_voters_stop_at_once",
    "a_log_that_crashes_again_and_again_loses_nothing",
    "acknowledged_writes_survive_a_power_cut_at_every_change",
    "a_file_that_lost_its_end_is_refused",
    "a_torn_last_frame_is_cut_at_every_byte",
    "every_flipped_bit_is_refused_or_harmless",
    "a_failed_call_poisons_the_log_and_loses_nothing_acknowledged",
    "a_flipped_bit_in_any_byte_of_a_large_log_is_found",
    "log_on_a_simulated_disk_passes_openrafts_suite",
    "log_on_files_passes_openrafts_suite",
    "a_transfer_on_slow_disks_takes_one_election",
    "log_that_keeps_nothing_in_memory_passes_openrafts_suite",
    // The simulator.
    "full_disks::",
    "short_disk::",
    "a_cloned_writer_neither_spoils_the_archive_nor_passes_for_the_original",
    "the_archive_has_no_gap_after_crashes_changes_of_leader_and_outages",
    "a_node_has_all_acknowledged_writes_after_a_power_cut_at_every_change",
    "a_restore_during_faults_is_complete_or_has_no_effect",
    "a_snapshot_is_safe_while_the_log_is_not_synced",
    "a_deposed_leader_confirms_no_read_of_a_follower",
    "all_seeds_hold",
    "i29_no_job_is_lost_and_none_completes_twice_during_faults",
    "transactions_of_both_handles_are_serializable_during_faults",
];

/// These take a minute or more, alone or as a group, so `.ci/run` leaves them out. They count as longest even if [`TESTS`] names
/// their module.
pub(super) const LONGEST: &[&str] = &[
    "a_file_that_exceeds_the_memory_is_refused_with_the_limit",
    "cli::directory::openers::",
    "clients_of_the_http_routes_contend_under_faults",
    "cluster::documents::",
    "cluster::histories::choice::",
    "cluster::largest::",
    "cluster::slow_links::",
    "cluster::store_limit::",
    "d_ops_4_a_rolling_upgrade_fails_no_request_and_ends_in_the_newest_machine",
    "eight_processes_stay_linearizable_through_a_hundred_faults_of_the_owner",
    "every_refusal_is_short_and_reserves_what_it_causes",
    "random_disks_lose_history_only_by_a_majority_and_all_members_recover",
    "slow_disks_end_no_service",
    "the_instances_survive_each_outage",
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::source::{Tree, has_word};

    #[test]
    fn each_entry_names_a_test_or_a_module_that_exists() {
        let tree = Tree::load(&crate::shell::root()).unwrap();
        let files: Vec<_> = tree.rust().filter(|file| file.path.contains("/tests/")).collect();
        for entry in TESTS.iter().chain(LONGEST) {
            let name = entry.trim_end_matches("::").rsplit("::").next().unwrap();
            assert!(files.iter().any(|file| has_word(&file.text, name)), "{entry}");
        }
    }
}
