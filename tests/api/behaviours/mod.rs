//! Behaviours of the API on which real clients rely. Each line of the table is a test over three masters, through the
//! leader and through a follower; `docs/compatibility.md` is written from the same table.

mod access;
mod basics;
mod clients;
mod custom;
mod deletion;
mod document;
mod kinds;
mod masters;
mod protobuf;
mod reads;
// Written for unit tests, which may unwrap.
#[allow(clippy::unwrap_used)]
#[path = "../../../src/model/objects/kinds/tests/samples.rs"]
mod samples;
mod socket;
mod subresources;
mod values;
mod writes;

/// One thing that clients rely on.
struct Behaviour {
    /// What holds, in one sentence.
    title: &'static str,
    /// The test that shows it.
    test: &'static str,
    /// What does not hold yet, and why; empty where all of it does.
    missing: &'static str,
}

/// Declares behaviours in groups, and makes a test of each: `"title" => file::test`, with `missing "reason"` where a part does
/// not hold yet.
macro_rules! behaviours {
    ($($group:literal { $($title:literal => $file:ident::$test:ident $(missing $missing:literal)?,)* })*) => {
        const BEHAVIOURS: &[(&str, &[Behaviour])] = &[$(($group, &[$(
            Behaviour { title: $title, test: stringify!($test), missing: concat!($($missing)?) },
        )*]),)*];

        $($(
            #[tokio::test(flavor = "multi_thread")]
            async fn $test() {
                $file::$test().await;
            }
        )*)*
    };
}

behaviours! {
    "Discovery, lists and watches" {
        "Aggregated discovery is served with its own media type, never as plain JSON." => basics::b01_aggregated_discovery_says_what_it_is,
        "Plain `Accept` headers get legacy discovery, with and without a trailing slash." => basics::b02_plain_discovery_is_the_lists_of_old,
        "OpenAPI v2 is served as gnostic protobuf or as JSON, as requested." => basics::b03_openapi_v2_comes_in_protobuf_or_json,
        "OpenAPI v3 has hashes, and describes each kind's name, merge keys, patch types and options." => basics::b04_openapi_v3_says_how_each_kind_is_patched,
        "Lists, objects and watches can be requested as tables with upstream's columns." => basics::b05_tables_have_the_servers_columns,
        "Every error is a Status with upstream's code, reason, message and details." => basics::b06_errors_are_whole_statuses,
        "Empty lists are never null." => basics::b07_lists_are_never_null,
        "A watch from a list's resourceVersion delivers every later change once and in order, also across a leader failure." => basics::b08_a_watch_misses_nothing_and_repeats_nothing,
        "Resource versions are increasing decimals, identical on every master." => basics::b09_versions_grow_and_are_the_same_everywhere,
        "Watch events are lines of JSON, each flushed immediately." => basics::b10_events_are_lines_sent_at_once,
        "A compacted resourceVersion gets 410 `Expired`." => basics::b11_a_version_that_is_forgotten_is_gone,
        "A future resourceVersion is waited for, then gets 504 with `ResourceVersionTooLarge`." => basics::b12_a_version_from_the_future_is_waited_for,
        "`/version` has numeric major and minor versions, and a semantic version." => basics::b13_the_version_can_be_parsed,
        "A stale resourceVersion is a conflict; without one, an update is unconditional where upstream allows it." => basics::b14_a_stale_version_is_a_conflict,
        "A no-op write keeps resourceVersion and generation, and causes no watch event." => basics::b15_a_write_that_changes_nothing_leaves_no_trace,
    }
    "Apply, Helm and controllers" {
        "Strategic merge patches use upstream's merge keys and directives." => writes::b16_strategic_patches_merge_by_key,
        "JSON merge patches and JSON patches follow their RFCs." => writes::b17_merge_and_json_patches_follow_their_rfcs,
        "Server-side apply creates objects, reports conflicts, takes ownership when forced, and removes omitted fields." => writes::b18_apply_creates_guards_and_takes_over,
        "Managed fields are tracked for every client and subresource; client-side apply migrates to server-side apply." => writes::b19_every_writer_is_remembered,
        "Unknown and duplicate fields are rejected, warned about or ignored, as `fieldValidation` requests." => writes::b20_unknown_and_repeated_fields_are_told,
        "A dry run passes all steps and persists nothing." => writes::b21_a_dry_run_leaves_nothing_behind,
        "Defaults match upstream's, so `kubectl diff` is empty after an apply." => writes::b22_defaults_are_upstreams,
        "The generation counts changes to the spec; controllers set `observedGeneration`." => writes::b23_controllers_say_what_they_have_seen,
        "The status is written only through its subresource, and the spec only through the object." => writes::b24_status_has_a_door_of_its_own,
        "A duplicate name is `AlreadyExists`; generated names have a five-character suffix." => writes::b25_names_are_taken_once,
        "Objects need a namespace that exists and is not terminating." => writes::b26_objects_need_a_living_namespace,
        "A body whose kind, name or namespace differs from the path is rejected." => writes::b27_a_body_must_be_what_the_path_says,
        "Validation errors name each field; changes to immutable fields are rejected." => values::b28_validation_names_each_field,
        "Every master serves and describes a new CustomResourceDefinition, and stops when it is deleted." => custom::b29_a_definition_lives_and_ends_on_every_master,
        "Custom resources are pruned, defaulted, validated, printed and scaled according to their definition." => custom::b30_schemas_prune_default_and_judge,
        "An unavailable aggregated API group does not affect other groups." => custom::b31_a_dead_group_takes_no_other_along,
        "Helm releases fit into Secrets and can be found by label." => values::b32_releases_of_helm_fit_and_are_found,
        "Strings, large numbers, quantities and ports round-trip unchanged." => values::b33_values_come_back_as_they_were,
        "Timestamps have the precision that strict parsers expect." => values::b34_times_have_the_digits_that_parsers_want,
        "A Lease has one holder at a time, also across a leader change." => values::b35_a_lease_has_one_holder_at_a_time,
        "Protobuf request bodies are accepted; responses are JSON, or 406 if the client does not accept it." => values::b36_protobuf_is_read_and_json_answers_it,
        "Streaming lists end their initial events with a bookmark." => reads::b37_initial_events_end_with_a_bookmark,
        "Bookmarks are sent only to watches that allow them." => reads::b38_bookmarks_come_only_where_they_are_allowed,
        "Objects that start or stop matching a watch's selector are `ADDED` or `DELETED`." => reads::b39_objects_enter_and_leave_a_selection,
        "Watches close cleanly on timeout or master shutdown, and can resume on another master." => reads::b40_streams_end_in_order_and_are_taken_up_elsewhere,
        "All pages of a list come from one snapshot; an expired continue token returns a new token." => reads::b41_pages_are_of_one_moment,
        "Lists reflect writes made through any master." => reads::b42_lists_show_what_was_written_through_any_master,
        "Field selectors match upstream's." => reads::b43_field_selectors_are_upstreams,
        "Label selectors support the full grammar." => reads::b44_label_selectors_have_the_whole_grammar,
    }
    "Deletion and ownership" {
        "A delete returns the object or a Status, as upstream does." => deletion::b45_a_deletion_says_what_became_of_it,
        "Finalizers block deletion until the last one is removed." => deletion::b46_finalizers_hold_and_let_go,
        "Background, foreground and orphan deletion work; preconditions are checked." => deletion::b47_dependents_go_as_the_deletion_says,
        "An object is garbage-collected when its last owner is gone." => deletion::b48_nothing_outlives_its_last_owner,
        "Pods terminate gracefully; the grace period can only be shortened." => deletion::b49_pods_have_time_to_end,
        "Collections are deleted by selector; deleting a namespace deletes its contents." => deletion::b50_collections_and_namespaces_are_emptied,
    }
    "Subresources and access" {
        "`exec` and `attach` support WebSocket (v5, v4) and SPDY/3.1, with exit codes." => subresources::b51_programs_run_over_websockets_and_spdy,
        "`port-forward` supports SPDY, both direct and tunneled through a WebSocket." => subresources::b52_ports_are_forwarded_in_both_ways,
        "Logs support following, limits, timestamps and the previous container." => subresources::b53_logs_come_as_they_are_asked_for,
        "The `scale` subresource has the same form for all kinds." => subresources::b54_scales_have_one_form,
        "Evictions respect PodDisruptionBudgets." => subresources::b55_evictions_ask_the_budget,
        "Ephemeral containers can be added to running pods; a pod can be bound only once." => subresources::b56_debug_containers_are_added_and_pods_bound_once,
        "Reviews and token requests are answered and not stored." => access::b57_reviews_are_answered_and_not_kept,
        "Impersonation works for authorized users." => access::b58_others_are_impersonated_by_who_may,
        "401 and 403 are distinguished, with upstream's messages; RBAC prevents privilege escalation." => access::b59_strangers_are_told_from_those_who_may_not,
        "The `proxy` subresource forwards all methods and paths to pods and Services." => subresources::b60_requests_are_passed_on_to_pods_and_services,
        "A new cluster has upstream's namespaces, service accounts, `kubernetes` Service and roles." => access::b61_a_cluster_begins_with_upstreams_objects,
        "Overload is 429, a lost leader 503 or 504, an oversized body 413; each is a Status." => access::b62_who_cannot_answer_says_so_in_a_status,
    }
}

#[test]
fn behaviour_titles_are_unique() {
    let mut titles = std::collections::BTreeSet::new();
    for one in BEHAVIOURS.iter().flat_map(|(_, all)| *all) {
        assert!(titles.insert(one.title), "{} repeats the title {:?}", one.test, one.title);
    }
}
