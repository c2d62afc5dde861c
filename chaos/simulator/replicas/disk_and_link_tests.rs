//! What the real leader does about failing disks and links, and how long writes stand still in virtual time.

use objects::lifecycle::DeleteOptions;
use replica_model::Phase;

use super::cluster::{Cluster, TICK, node_key};
use super::failover_tests::CLAIMS;
use super::machine::{DiskHealth, Path, Power};
use super::world::NODES;

/// The seconds until the secondary has writes, after a fault of the primary. A good disk stands for a power cut.
async fn failover_seconds(kind: &str, disk: DiskHealth) -> f64 {
    let (mut cluster, [primary, secondary]) = Cluster::with_workload(kind).await;
    cluster.machines[primary].disk_health = disk;
    if disk == DiskHealth::Good {
        cluster.machines[primary].lose_power();
    }
    let seconds = cluster.await_writes(secondary).await;
    println!("a {kind} on a disk that is {disk:?} writes again after {seconds} s");
    if disk != DiskHealth::Good {
        cluster.until("the disk to be named", |it| it.says(CLAIMS, &format!("the disk of {}", NODES[primary]))).await;
        assert!(!cluster.machines[primary].has_pod);
    }
    seconds
}

#[tokio::test(start_paused = true)]
async fn lost_disk_of_the_primary_causes_a_failover() {
    for kind in ["Deployment", "StatefulSet"] {
        let power_cut = failover_seconds(kind, DiskHealth::Good).await;
        assert!(failover_seconds(kind, DiskHealth::Dead).await <= power_cut);
        assert!(failover_seconds(kind, DiskHealth::Full).await <= power_cut);
        assert!(failover_seconds(kind, DiskHealth::Hung).await <= power_cut + 60.0);
    }
}

#[tokio::test(start_paused = true)]
async fn lost_disk_of_the_secondary_is_named_and_replaced_without_a_restart() {
    for disk in [DiskHealth::Dead, DiskHealth::Hung, DiskHealth::Full] {
        let (mut cluster, [primary, secondary]) = Cluster::with_workload("Deployment").await;
        cluster.machines[secondary].disk_health = disk;
        cluster.until("the disk to be named", |it| it.says(CLAIMS, &format!("the disk of {}", NODES[secondary]))).await;
        cluster.await_writes(primary).await;
        assert_eq!(cluster.await_sync().await, [primary, 3 - primary - secondary]);
        assert_eq!(cluster.machines[primary].kills, 0, "{disk:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn bad_block_on_the_only_current_copy_keeps_its_pod_running() {
    let (mut cluster, [first, second]) = Cluster::with_workload("Deployment").await;
    cluster.machines[first].lose_power();
    cluster.await_writes(second).await;
    cluster.machines[second].disk_health = DiskHealth::BadBlock;
    cluster.machines[first].power = Power::On;
    cluster.pass(170).await;
    cluster.await_writes(second).await;
    assert!(cluster.says(CLAIMS, &format!("replace the disk of {}", NODES[second])));
    cluster.machines[second].disk_health = DiskHealth::Good;
    assert_eq!(cluster.await_sync().await, [second, first]);
    assert_eq!(cluster.machines[second].kills, 0);
}

#[tokio::test(start_paused = true)]
async fn link_that_drops_large_packets_is_named_and_stops_writes_only_briefly() {
    let (mut cluster, nodes) = Cluster::with_workload("Deployment").await;
    let known = cluster.writers.len();
    cluster.path = Path::SmallPackets;
    cluster.pass(180).await;
    // A primary that writes alone completes one write in each tick.
    let writing = TICK.as_secs_f64() * (cluster.writers.len() - known) as f64;
    println!("writes stand still for {} of 180 s", 180.0 - writing);
    assert!(writing > 180.0 * 0.75);
    assert!(cluster.says(CLAIMS, "Check the MTU"));
    cluster.path = Path::Everything;
    assert_eq!(cluster.await_sync().await, nodes);
}

#[tokio::test(start_paused = true)]
async fn cut_link_neither_starts_a_comparison_nor_restarts_one() {
    let (mut cluster, [first, second]) = Cluster::with_workload("Deployment").await;
    cluster.path = Path::Nothing;
    cluster.pass(200).await;
    assert!(cluster.record().unwrap().needs_full_sync, "too few pairings have failed to show anything");
    cluster.path = Path::Everything;
    cluster.await_sync().await;
    assert_eq!(cluster.resets, 0);

    cluster.machines[second].lose_power();
    cluster.machines[second].power = Power::On;
    cluster.until("a comparison", |it| it.machines[first].device.is_connected_to(&it.machines[second].device)).await;
    cluster.path = Path::Nothing;
    cluster.pass(100).await;
    assert!(!cluster.machines[second].device.has_complete_image(), "it has ended too early to show anything");
    cluster.path = Path::Everything;
    cluster.await_sync().await;
    assert_eq!(cluster.resets, 1);
}

#[tokio::test(start_paused = true)]
async fn copy_of_a_deleted_node_is_rebuilt_although_it_is_still_connected() {
    let (mut cluster, [primary, secondary]) = Cluster::with_workload("Deployment").await;
    cluster.api().delete(&node_key(secondary), DeleteOptions::default()).await.unwrap();
    let spare = 3 - primary - secondary;
    let seconds = cluster.until("the rebuild", |it| it.record().unwrap().secondary.node == NODES[spare]).await;
    assert!(seconds < 10.0);
    assert_eq!(cluster.await_sync().await, [primary, spare]);
}

#[tokio::test(start_paused = true)]
async fn volume_becomes_a_local_one_without_drbd() {
    let (mut cluster, [primary, secondary]) = Cluster::with_workload("Deployment").await;
    cluster.machines[primary].power = Power::Stopping;
    cluster.machines[secondary].power = Power::Stopping;
    cluster
        .until("the shutdown", |it| !it.machines[primary].is_running() && !it.machines[secondary].is_running())
        .await;
    for node in [primary, secondary] {
        cluster.machines[node].lacks_drbd = true;
        cluster.machines[node].power = Power::On;
    }
    cluster.until("the remedy", |it| it.says(CLAIMS, "without DRBD, annotate the claim")).await;
    cluster.request("1").await;
    cluster.until("the conversion", |it| it.record().unwrap().phase == Phase::Retired).await;
    assert!(cluster.machines[primary].files.has_data && cluster.record().unwrap().primary.node == NODES[primary]);
}
