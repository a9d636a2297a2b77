"""The long tests that `make test-release` runs. Together they must take at most two hours.

An entry is the beginning of a test's id, without `tests/lab/`: a file, a test, or one case of a test.
"""

LIMIT_S = 2 * 3600
RELEASE_TESTS = (
    # The update from the last release, and one soak test.
    "test_last_version.py::test_every_layer_is_taken_over_under_orders",
    "test_last_version.py::test_the_old_defaults_are_replaced_under_orders",
    "test_soak.py::test_a_short_seed_passes",
    # Failover and power cuts.
    "test_database_failover.py::test_the_leader_is_killed_and_then_its_host_loses_its_power",
    "test_database_failover.py::test_the_leader_and_its_standby_die_at_once_and_nothing_is_lost",
    "test_database_failover.py::test_a_drill_is_kept[galera-leader-isolated-with-clients]",
    "test_fencing.py::test_a_leader_deposed_behind_a_fence_loses_nothing",
    "test_power_cuts.py::test_a_power_cut_loses_nothing[04-",
    "test_power_cuts.py::test_a_power_cut_loses_nothing[07-",
    "test_recovery.py::test_a_damaged_store_of_the_dcs_is_put_aside",
    "test_survival.py::test_any_one_process_may_end[killed]",
    # Backups and restores.
    "test_database_backups.py::test_a_dropped_table_comes_back_alone_and_overwrites_nothing",
    "test_database_backups.py::test_a_restore_to_a_time_has_all_before_it_and_nothing_after",
    "test_database_fire.py::test_the_file_the_recovery_key_and_the_storage_bring_everything_back[postgres]",
    "test_with_everything.py",
    # Two sites: a planned switch, a lost site, and a rotation of all secrets.
    "test_wireguard.py",
    # Daily operation.
    "test_apply.py::test_a_configuration_that_the_engine_refuses_never_arrives",
    "test_apply.py::test_a_killed_apply_is_resumed_by_one_operator_at_a_time",
    "test_apply.py::test_a_restart_of_the_database_rolls_under_load[more]",
    "test_apply.py::test_a_stale_plan_is_refused_and_says_what_changed",
    "test_at_rest.py",
    "test_bare.py",
    "test_patch.py::test_every_host_reboots_though_the_operator_is_cut_off",
    "test_release.py::test_a_damaged_release_is_noticed_and_mended",
    "test_release.py::test_a_sick_release_goes_back_by_itself",
    "test_servers.py::test_an_empty_server_takes_the_place_of_a_dead_one",
    "test_status.py",
    "test_tls.py::test_hosts_renew_their_certificates_under_load",
    # The lab's faults and the drills' clients, on which the other tests rely.
    "test_faults.py",
    "test_loads.py",
    "test_machines.py::test_a_second_lab_comes_back_after_a_restart_and_leaves_without_a_trace",
)


def is_release_test(test_id: str) -> bool:
    """Return whether `make test-release` runs the long test with this pytest id."""
    return test_id.removeprefix("tests/lab/").startswith(RELEASE_TESTS)
