//! Campaigns: traffic on three masters under one fault after the other, and at the end of each epoch a check of
//! everything that was recorded.
//!
//! Four rules apply to every fault. `processes`: no master exits unless its disk fails or it was removed. `copies`:
//! masters at the same revision have the same hash chain. `recovery`: the cluster is healthy within 45 s after each
//! fault. `coverage`: enough operations of each kind succeeded, and each fault had its effect, so that an idle campaign
//! cannot pass.
//!
//! A rebuild, a restore or a rollback of all masters ends the recorded history: it is checked, and a new one starts.
//! Masters take a Raft snapshot every 300 entries, so one that was down receives a snapshot.

mod backups;
mod damaged_snapshots;
mod faults;
mod flipped_bits;
mod half_open;
mod hung_disk;
mod informers;
mod integrity;
mod large_objects;
mod page;
mod planted;
mod promises;
mod recovery;
mod report;
mod rollout;
mod slow_links;
mod snapshots;
mod subject;
mod sweep;
mod timeline;
mod traffic;
mod worker;

use std::path::{Path, PathBuf};
use std::time::Duration;

use harness::{Cluster, Error, World};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use crate::Fleet;
use crate::check::{self, Finding, Verdict, Wanted};
use crate::fleet::{Program, Timers};
use crate::history::{History, Listing};

pub use faults::Fault;
pub use flipped_bits::Moment;
pub use informers::{Informed, run as informers};
pub use planted::{Flaw, prove};
use recovery::Remains;
pub use report::Report;
use report::judged;
pub use rollout::run as rollout;
use subject::CONFIG_MAPS;
pub use sweep::run as sweep;
use timeline::{Disturbance, LeaderWatch, Timeline};
use traffic::{Pace, Traffic};

/// Masters of a campaign that nothing else is said of.
const MASTERS: usize = 3;
/// Clients of each master that write and read single objects.
const CLIENTS: u32 = 3;
/// Their average pause between two operations, in milliseconds, unless the plan has another one.
pub const PAUSE_MS: u64 = 25;
/// How long the cluster may take to be whole again once a fault is over.
const RECOVERY: Duration = Duration::from_secs(45);
/// The rule that a cluster is whole again once a fault is over.
const RECOVERY_RULE: &str = "recovery";
/// How long masters may take to have one revision once nobody writes any more.
const COPIES_PATIENCE: Duration = Duration::from_secs(20);
/// How long the traffic flows undisturbed between two faults.
const CALM: Duration = Duration::from_millis(1_500);

/// The settings of a campaign.
#[derive(Debug, Clone)]
pub struct Plan {
    /// How long faults go on.
    pub lasting: Duration,
    /// Decides which faults come in which order, and what the clients do.
    pub seed: u64,
    /// Number of masters, at least three.
    pub masters: usize,
    /// What runs as a master.
    pub program: Program,
    /// An earlier release, which founds the cluster, and to which masters go at a restart, and back.
    pub other: Option<Program>,
    /// The faults to draw from; all of them come once before one comes twice.
    pub faults: Vec<Fault>,
    /// Faults go on beyond [`Self::lasting`] until all have come equally often.
    pub completes_round: bool,
    /// The average pause of a client between two operations.
    pub pause: Duration,
    /// A planted fault.
    pub flaw: Option<Flaw>,
    /// Prints each fault as it happens.
    pub verbose: bool,
    /// Keeps logs and history when something is found.
    pub keep: bool,
    /// Where the report is written, as one HTML file.
    pub page: Option<PathBuf>,
}

impl Plan {
    /// All faults on the real masters.
    ///
    /// # Errors
    /// [`Error::System`] when the `barque` binary is not there.
    pub fn new(lasting: Duration, seed: u64) -> Result<Self, Error> {
        let program = Program::barque(Cluster::binary_beside()?);
        Ok(Self {
            lasting,
            seed,
            masters: MASTERS,
            program,
            other: None,
            faults: Fault::ALL.to_vec(),
            completes_round: false,
            pause: Duration::from_millis(PAUSE_MS),
            flaw: None,
            verbose: true,
            keep: true,
            page: None,
        })
    }
}

/// Runs a campaign in a world of its own; call [`harness::world::enter`] first.
///
/// # Errors
/// [`Error`] when the cluster cannot be driven, which is not a finding.
pub async fn run(plan: &Plan) -> Result<Report, Error> {
    let folder = tempfile::Builder::new().prefix("barque-chaos-").tempdir().map_err(Error::system("make a folder"))?;
    let barque = Cluster::binary_beside()?;
    let world = World::make(plan.masters)?;
    let (earlier, program) = (plan.other.clone(), plan.program.clone());
    let mut fleet =
        Fleet::start_founded_by(earlier, world, folder.path(), &barque, program, plan.masters, Timers::PRODUCTION)
            .await?;
    if plan.faults.iter().any(|fault| fault.needs_clocks()) {
        fleet.give_clocks()?;
        for host in 0..fleet.len() {
            fleet.restart(host).await?;
        }
    }
    fleet.alternate_with(plan.other.clone());
    fleet.all_vote().await?;
    fleet.add_nodes(1).await?;
    promises::create_secret(&fleet).await?;
    if plan.flaw == Some(Flaw::EarlyAcknowledgement) {
        // Such masters sync when they start. So a power cut takes all back to this one moment, with their membership,
        // and they come back to show what is lost: masters that went back to different moments may end instead.
        (0..fleet.len()).try_for_each(|host| fleet.kill(host))?;
        fleet.clear_faults()?;
        fleet.all_ready().await?;
    }
    let (_, first_term) = fleet.leader().await?;
    let began = Instant::now();
    let mut campaign = Campaign {
        plan,
        fleet,
        random: StdRng::seed_from_u64(plan.seed),
        began,
        leaders: LeaderWatch::start(began),
        timeline: Timeline { masters: plan.masters, ..Timeline::default() },
        hand: Vec::new(),
        log: faults::Log::default(),
        history: History::default(),
        earlier: History::default(),
    };
    let verdict = match campaign.all_epochs().await.or_else(as_verdict) {
        Ok(verdict) => verdict,
        Err(error) if !plan.keep => return Err(error),
        // What the masters said is worth more than the error alone.
        Err(error) => return Err(Error::Answer(format!("{error}\nthe logs are kept in {}", folder.keep().display()))),
    };
    let Campaign { fleet, log, history, earlier: mut total, mut timeline, leaders, .. } = campaign;
    (timeline.seconds, timeline.tenures) = (began.elapsed().as_secs_f64(), leaders.tenures());
    let views = futures::future::join_all((0..fleet.len()).map(|host| fleet.view(host))).await;
    let last_term = views.iter().flatten().map(|view| view.term).max().unwrap_or(first_term);
    let kept = if !plan.keep || verdict.holds() { None } else { Some(keep(folder, &history)?) };
    count_in(&mut total, history);
    let report = Report {
        operations: check::summary(&total),
        faults: log.rows(),
        terms: last_term.saturating_sub(first_term),
        // A violation ends the campaign early, which is no lack of coverage.
        verdict: if verdict.holds() { check::coverage(&total, &wanted(plan)).into() } else { verdict },
        kept,
        timeline,
    };
    if let Some(path) = &plan.page {
        let flaw = plan.flaw.map(|flaw| format!(", with the planted bug {flaw}")).unwrap_or_default();
        let subject = format!("A campaign on {} masters, seed {}{flaw}", plan.masters, plan.seed);
        std::fs::write(path, page::render(&report, &subject)).map_err(Error::system("write the report"))?;
    }
    Ok(report)
}

/// A campaign under way.
struct Campaign<'a> {
    plan: &'a Plan,
    fleet: Fleet,
    random: StdRng,
    began: Instant,
    leaders: LeaderWatch,
    timeline: Timeline,
    /// The faults that come before any is repeated.
    hand: Vec<Fault>,
    log: faults::Log,
    /// The history of the last epoch whose traffic has ended.
    history: History,
    /// Those before it, to be counted.
    earlier: History,
}

impl Campaign<'_> {
    /// Runs traffic and faults, and judges them, until the time is over or something is found.
    async fn all_epochs(&mut self) -> Result<Verdict, Error> {
        let ways: Vec<String> = (1..=self.fleet.len()).map(|master| format!("master {master}")).collect();
        let pace = Pace { clients: CLIENTS, pause: self.plan.pause };
        loop {
            count_in(&mut self.earlier, std::mem::take(&mut self.history));
            let connect = |master| self.fleet.client(master);
            let traffic = Traffic::start(&CONFIG_MAPS, &ways, connect, pace, self.random.random()).await?;
            let offset = traffic.began().duration_since(self.began).as_secs_f64();
            self.leaders.follow(&self.fleet);
            let disturbed = async {
                let loss = self.disturb(&traffic).await?;
                traffic.quiesce().await;
                self.fleet.all_ready().await?;
                traffic.write_last().await?;
                integrity::check(&mut self.fleet).await.map(|()| loss)
            };
            let loss = match disturbed.await {
                Ok(loss) => loss,
                // What the cluster showed until then is judged all the same.
                Err(error) => {
                    self.history = traffic.cut_off().await;
                    self.timeline.add(offset, &self.history);
                    // A master that has ended may be the cause.
                    let ended = self.fleet.none_ended().map(|()| Verdict::Holds).or_else(as_verdict)?;
                    let found = ended.and(check::all(&self.history));
                    return match as_verdict(error) {
                        Ok(verdict) => Ok(verdict.and(found)),
                        Err(_) if matches!(found, Verdict::Violated(_)) => Ok(found),
                        Err(error) => Err(error),
                    };
                }
            };
            self.history = traffic.finish().await;
            self.timeline.add(offset, &self.history);
            let findings = compare_masters(&self.fleet).await;
            let verdict = check::all(&self.history).and(findings.into());
            let Some((fault, remains)) = loss.filter(|_| verdict.holds()) else { return Ok(verdict) };
            let lost = Instant::now();
            let verdict = recovery::recover(&mut self.fleet, &remains, &self.history, self.plan.flaw).await?;
            self.log.add(fault, lost.elapsed());
            self.timeline.recovered(self.began.elapsed().as_secs_f64());
            if !verdict.holds() {
                return Ok(verdict);
            }
        }
    }

    /// One fault after the other, until the time is over, one of them ends the epoch, or the history shows a planted bug.
    async fn disturb(&mut self, traffic: &Traffic) -> Result<Option<(Fault, Remains)>, Error> {
        let Self { plan, fleet, random, began, hand, log, timeline, leaders, .. } = self;
        // A round that must be complete begins even if the time is already over.
        if timeline.faults.is_empty() {
            *hand = faults::shuffled(&plan.faults, random);
        }
        while began.elapsed() < plan.lasting || plan.completes_round && !hand.is_empty() {
            let Some(fault) = hand.pop() else {
                *hand = faults::shuffled(&plan.faults, random);
                continue;
            };
            let is_mixed = (0..fleet.len()).any(|host| fleet.runs_other(host));
            if is_mixed && fault.needs_this_release() {
                continue;
            }
            tokio::time::sleep(CALM).await;
            fleet.none_ended()?;
            if plan.verbose {
                eprintln!("  {:6.1} s  {fault}", began.elapsed().as_secs_f64());
            }
            timeline.faults.push(Disturbance { fault, from: began.elapsed().as_secs_f64(), to: None });
            let (mended, remains) = faults::inflict(fault, fleet, traffic, random, plan.flaw).await?;
            leaders.follow(fleet);
            fleet.clear_faults()?;
            let whole = tokio::time::timeout(RECOVERY, fleet.all_ready()).await;
            whole.map_err(|_| Error::Late {
                what: format!("recovery from: {fault}"),
                seconds: RECOVERY.as_secs(),
                detail: String::new(),
            })??;
            if fault.changes_members() {
                fleet.all_vote().await?;
            }
            integrity::check(fleet).await?;
            match remains {
                Some(remains) => return Ok(Some((fault, remains))),
                None => log.add(fault, mended.elapsed()),
            }
            timeline.recovered(began.elapsed().as_secs_f64());
            // This only ends the faults. The verdict is that of the complete history.
            if plan.flaw.is_some_and(Flaw::shows_in_history)
                && matches!(check::all(&traffic.history_so_far().await), Verdict::Violated(_))
            {
                break;
            }
        }
        Ok(None)
    }
}

/// A broken rule and a cluster that does not come back are findings; other errors are the campaign's own.
fn as_verdict(error: Error) -> Result<Verdict, Error> {
    match Error::breaks(RECOVERY_RULE)(error) {
        Error::Broken(finding) => Ok(vec![finding].into()),
        error => Err(error),
    }
}

/// Adds the history of an epoch to one that is only counted, and needs no items of lists.
fn count_in(total: &mut History, epoch: History) {
    total.operations.extend(epoch.operations);
    total
        .listings
        .extend(epoch.listings.into_iter().map(|listing| Listing { items: subject::Items::new(), ..listing }));
    for (way, watching) in epoch.watches.into_iter().enumerate() {
        match total.watches.get_mut(way) {
            Some(known) => known.events.extend(watching.events),
            None => total.watches.push(watching),
        }
    }
}

/// Waits until all masters have one revision, and compares their checksums.
async fn compare_masters(fleet: &Fleet) -> Vec<Finding> {
    let views = async || {
        let views = futures::future::join_all((0..fleet.len()).map(|host| fleet.view(host))).await;
        Ok::<_, Error>(views.into_iter().collect::<Option<Vec<_>>>())
    };
    let equal = async || {
        let views = views().await?;
        // Controllers may still write.
        Ok(views.filter(|views| views.iter().all(|view| view.revision == views[0].revision)))
    };
    let mut findings = Vec::new();
    let mut add = |text: String| findings.push(Finding { rule: "copies", text, excerpt: Vec::new() });
    match crate::fleet::wait("one revision on all masters", COPIES_PATIENCE, equal).await {
        Ok(views) => {
            for view in views.iter().filter(|view| view.chain != views[0].chain) {
                add(format!("masters {} and {} differ at revision {}", views[0].id, view.id, view.revision));
            }
        }
        Err(error) => add(error.to_string()),
    }
    findings
}

/// What the clients must have got done to make a campaign of that length count: a small part of what they do when nothing
/// is wrong.
fn wanted(plan: &Plan) -> Wanted {
    // Clients with longer pauses do less.
    let pace = Duration::from_millis(PAUSE_MS).div_duration_f64(plan.pause).min(1.0);
    let seconds = usize::try_from(plan.lasting.mul_f64(pace).as_secs()).unwrap_or(usize::MAX);
    Wanted {
        reads: 4 * seconds,
        creates: seconds,
        writes: seconds / 4,
        compares: seconds,
        deletes: seconds / 4,
        listings: 2 * seconds,
        watches: plan.masters,
        events: 2 * seconds,
    }
}

fn keep(folder: tempfile::TempDir, history: &History) -> Result<PathBuf, Error> {
    let logs: &Path = folder.path();
    let path = logs.join("history.json");
    let text = serde_json::to_vec(history).map_err(|error| Error::Answer(error.to_string()))?;
    std::fs::write(&path, text).map_err(Error::system("keep the history"))?;
    Ok(folder.keep())
}
