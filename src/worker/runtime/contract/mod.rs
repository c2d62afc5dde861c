//! Contract tests: one set of cases that every runtime must pass.
//!
//! On Docker each case works in a cluster of its own, whose containers, networks and images are removed when the case
//! ends, also when it fails.

mod cases;
mod docker_only;
mod fixture;

use fixture::{Fixture, Kind};

/// Makes one test per case and backend.
macro_rules! contract {
    ($($case:ident),+ $(,)?) => {
        mod on_sim {
            use super::*;
            $(#[tokio::test]
            async fn $case() {
                let fixture = Fixture::open(Kind::Sim).await.expect("the simulated runtime is always there");
                cases::$case(&fixture).await;
            })+
        }
        mod on_docker {
            use super::*;
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $case() {
                testkit::require!(let Some(fixture) = Fixture::open(Kind::Docker).await, "a Docker engine");
                cases::$case(&fixture).await;
            })+
        }
    };
}

contract!(
    the_engine_describes_itself,
    a_container_lives_and_leaves_its_exit,
    a_new_handle_finds_everything,
    others_containers_do_not_exist,
    a_repeated_create_is_noticed,
    a_container_joins_another_one,
    limits_change_while_it_runs,
    a_missing_image_is_told_apart,
    a_stop_asks_first_and_kills_after_the_grace,
    signals_reach_the_program,
    a_program_that_cannot_start_is_told,
    out_of_memory_is_told,
    logs_keep_streams_apart_and_can_be_cut,
    a_followed_log_ends_with_its_container,
    exec_runs_beside_the_program,
    exec_can_be_killed,
    exec_has_an_input_and_an_end_of_it,
    exec_with_a_terminal_can_be_resized,
    attach_joins_the_program,
    events_tell_what_happens,
    a_busy_port_is_told,
    an_address_can_be_chosen,
    a_port_of_a_pod_can_be_dialed,
    stopping_and_removing_may_be_repeated,
    a_sweep_takes_all_nodes_of_one_cluster,
);

/// Cases about what really runs.
mod real {
    use super::*;

    macro_rules! docker_only {
        ($($case:ident),+ $(,)?) => {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $case() {
                testkit::require!(let Some(fixture) = Fixture::open(Kind::Docker).await, "a Docker engine");
                docker_only::$case(&fixture).await;
            })+
        };
    }

    docker_only!(
        pods_of_two_nodes_reach_each_other,
        containers_of_a_pod_share_localhost_hostname_and_hosts,
        containers_of_a_pod_share_their_ipc,
        the_sandbox_reaps_orphans_and_stops_at_once,
        a_killed_exec_leaves_no_children,
        mounts_and_limits_arrive,
        a_low_default_for_open_files_is_raised_to_the_hard_limit,
        the_engine_honors_the_stop_timeout,
        w19_what_a_driver_mounts_reaches_its_node,
        host_networking_has_no_address,
        nodes_that_start_together_agree_on_one_network,
        a_mapped_port_leads_into_the_pod,
        terminals_show_any_bytes_at_once,
        a_long_line_has_one_time,
        a_followed_log_has_its_last_line_without_a_line_feed,
        processor_limits_may_be_any,
        packets_are_as_long_as_the_machine_sends_them,
        a_port_forward_reaches_the_pods_own_loopback_address,
        a_sandbox_started_again_shows_that_its_links_are_gone,
    );
}
