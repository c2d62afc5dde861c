//! The maintainer and its jobs on a fake machine, under virtual time. No test reaches the real systemd or dpkg.

mod fake;
mod reboots;
mod upgrades;

use std::sync::Arc;
use std::time::Duration;

use base::Stopping;
use maintenance_model::orders::{Allowed, Ask, Order, OrderId, OrderState, Report, Task};
use tokio::task::JoinHandle;

use crate::system::{Output, System};
use crate::{Maintainer, Options, Role, Settings};
use fake::{Fake, MASTER, NODE};

/// A fake machine with the process that maintains it, as the leader sees them.
struct Machine {
    fake: Arc<Fake>,
    /// The id, the maintainer and the task of the present process.
    process: Option<(u32, Maintainer, JoinHandle<()>)>,
    sequence: u32,
}

impl Machine {
    fn new(role: Role, units: &[&'static str], prefix: &str) -> Self {
        Self { fake: Fake::new(role, units, prefix), process: None, sequence: 0 }
    }

    fn master_and_node() -> Self {
        Self::new(Role::Master, &[MASTER, NODE], "/usr")
    }

    /// Asks the present process. After a restart that is a new maintainer, which has only the files.
    async fn ask(&mut self, begin: Option<OrderId>) -> Report {
        let pid = self.fake.process_id();
        if let Some((_, _, task)) = self.process.take_if(|(old, ..)| *old != pid) {
            task.abort();
        }
        let (_, maintainer, _) = self.process.get_or_insert_with(|| {
            let fake = self.fake.clone();
            let settings = move || Settings {
                allowed: if fake.state().has_opted_out { Allowed::Restart } else { Allowed::All },
                allowed_without_agent: Allowed::Restart,
                node: Some("n1".into()),
            };
            let options = Options { role: self.fake.role, read_settings: Some(Arc::new(settings)) };
            let maintainer = Maintainer::on(self.fake.clone(), options, self.fake.clone());
            let task = tokio::spawn(maintainer.run(Stopping::never()));
            (pid, maintainer, task)
        });
        maintainer.answer(Ask { begin }).await
    }

    fn id(&self) -> OrderId {
        OrderId { operation: "o".into(), sequence: self.sequence }
    }

    async fn begin(&mut self, task: Task) -> Report {
        self.sequence += 1;
        self.fake.state().order = Some(Order { id: self.id(), task });
        self.ask(Some(self.id())).await
    }

    /// Names the present order each second, for at most a quarter of an hour.
    async fn until(&mut self, condition: impl Fn(&Report) -> bool) -> Report {
        for _ in 0..900 {
            let report = self.ask(Some(self.id())).await;
            if condition(&report) {
                return report;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        panic!("the condition was not met: {:?}", self.ask(None).await);
    }

    /// The end of the present order: `Err` has the message of its failure.
    async fn outcome(&mut self) -> Result<Report, String> {
        let id = self.id();
        let has_ended = |report: &Report| {
            let progress = report.progress.as_ref();
            progress.is_some_and(|progress| progress.id == id && !matches!(progress.state, OrderState::Running { .. }))
        };
        let report = self.until(has_ended).await;
        match report.progress.clone().unwrap().state {
            OrderState::Failed(failure) => Err(failure.message),
            _ => Ok(report),
        }
    }

    async fn run(&mut self, task: Task) -> Result<Report, String> {
        self.begin(task).await;
        self.outcome().await
    }

    /// How many commands have contained this text.
    fn count(&self, text: &str) -> usize {
        self.fake.state().commands.iter().filter(|command| command.contains(text)).count()
    }

    fn set_result(&self, command: &'static str, code: i32, text: &str) {
        let output = Output { code: Some(code), stdout: text.into(), stderr: text.into() };
        self.fake.state().results.insert(command, output);
    }

    /// Makes every write of the journal fail.
    fn fill_disk(&self) {
        self.fake.write("/var/lib/barque/maintenance.new/in-the-way", "");
    }
}
