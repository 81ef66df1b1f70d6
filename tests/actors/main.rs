//! Tests of `mesos-actors`: one program in every mode, and the faults of real and simulated clusters.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod counter;
mod guarantees;
mod program;
mod real;
mod simulated;
mod team;

use libtest_mimic::{Arguments, Completion, Trial};

macro_rules! trials {
    ($($test:path),* $(,)?) => {
        vec![$(Trial::test(stringify!($test), || {
            $test();
            Ok(())
        })),*]
    };
}

/// Returns the arguments, and the names that follow `--exact`. Unlike the standard harness, this one takes only one name, and
/// ignores `RUST_TEST_THREADS`.
fn parse_arguments() -> (Arguments, Vec<String>) {
    let mut words: Vec<String> = std::env::args().collect();
    let mut names = Vec::new();
    if let Some(exact) = words.iter().position(|word| word == "--exact") {
        names.extend(words.extract_if(exact.., |word| !word.starts_with('-')));
    }
    let mut arguments = Arguments::from_iter(words);
    if let (None, Ok(n_threads)) = (arguments.test_threads, std::env::var("RUST_TEST_THREADS")) {
        arguments.test_threads = n_threads.parse().ok();
    }
    (arguments, names)
}

/// Acts as `#[ignore = "slow: cargo xtask long"]`. The harness prints a reason only for a test that ignores itself when it runs.
fn ignore_as_slow(trial: Trial, arguments: &Arguments) -> Trial {
    if arguments.ignored || arguments.include_ignored {
        return trial.with_ignored_flag(true);
    }
    Trial::ignorable_test(trial.name(), || Ok(Completion::ignored_with("slow: cargo xtask long")))
}

fn main() {
    // Lets a test make the executable unusable on one agent.
    if std::env::var_os(real::BROKEN_AGENT).is_some() {
        std::process::exit(127);
    }
    team::run_if_deployed_or_client();
    let _ = program::types().run_if_executor();
    let mut trials = trials![
        guarantees::modes::placed_in_a_simulation,
        guarantees::modes::on_one_node,
        guarantees::modes::between_nodes,
        guarantees::modes::between_simulated_nodes,
        counter::in_one_process_across_runs,
        counter::a_second_copy_in_one_process_is_refused,
        counter::in_a_simulation_with_faults,
        real::the_program_runs_in_one_process,
        real::the_program_runs_on_a_cluster,
        real::invalid_actors_are_refused,
        real::a_killed_process_is_restarted,
        real::an_actor_moves_when_its_machine_dies,
        real::an_actor_keeps_its_state_when_a_secure_master_restarts,
        real::an_agent_downloads_the_program_once_for_all_runs,
        real::a_blocked_actor_delays_no_other_and_fails_the_shutdown,
        simulated::messages_arrive_once_and_in_order_despite_losses,
        simulated::a_shutdown_reports_a_failure_that_the_program_has_not_seen,
        simulated::an_unreachable_instance_is_replaced,
        simulated::the_program_runs_in_a_simulation,
        simulated::an_actor_survives_crashes_and_lost_messages,
        simulated::a_stop_includes_what_the_actor_has_spawned,
        simulated::an_actor_is_replaced_only_after_a_long_stall,
        simulated::a_shutdown_stops_a_receiver_after_its_newer_sender,
        simulated::a_cancellation_overtakes_a_backlog_and_a_stop,
        simulated::a_shutdown_reports_a_message_to_a_receiver_that_has_stopped,
        simulated::a_stop_reports_a_failure_of_its_last_message,
        simulated::a_late_link_from_another_node_learns_of_a_stall,
        simulated::constraints_decide_the_placement,
        simulated::a_stop_between_two_instances_reports_the_failure_of_the_first,
        simulated::messages_wait_until_an_agent_has_room,
    ];
    let slow = trials![
        real::a_program_that_cannot_run_fails_once_or_uses_another_agent,
        guarantees::modes::placed_in_one_process,
        guarantees::modes::placed_on_a_secure_cluster,
        counter::on_a_secure_cluster_that_loses_an_agent_and_its_master,
        counter::a_second_copy_on_a_cluster_ends_the_first,
        real::a_task_has_its_options_and_a_busy_actor_is_not_flooded,
        team::an_actor_and_its_state_belong_to_the_team,
        team::the_state_of_the_first_release_is_found_or_the_deploy_is_refused,
    ];
    let (arguments, names) = parse_arguments();
    trials.extend(slow.into_iter().map(|trial| ignore_as_slow(trial, &arguments)));
    if !names.is_empty() {
        trials.retain(|trial| names.iter().any(|name| name == trial.name()));
    }
    libtest_mimic::run(&arguments, trials).exit();
}
