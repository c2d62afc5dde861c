//! A year of operation: `tests/machines/run_year.py` runs it, and this writes its report.

use std::path::PathBuf;
use std::process::Command;

use chaos::year::Report;
use harness::{Cluster, Error, interruption};

use crate::drawn;

/// Relative to the checkout, where `make chaos` runs this program.
const DRIVER: &str = "tests/machines/run_year.py";

#[derive(Debug, Clone, clap::Args)]
pub struct Year {
    /// The same seed draws the same events in the same order
    #[arg(long)]
    seed: Option<u64>,
    /// Only a few events
    #[arg(long, conflicts_with = "only")]
    short: bool,
    /// A few events, with the database on a replicated volume in two emulated machines
    #[arg(long, conflicts_with = "short")]
    guests: bool,
    /// Only this event, such as `power-cut`; may be repeated
    #[arg(long, value_name = "EVENT")]
    only: Vec<String>,
    /// Switch a feature off, to see the year fail
    #[arg(long, value_name = "FEATURE", value_parser = ["moves", "rollbacks", "notifications"])]
    without: Option<String>,
    /// HTML file for the report [default: barque-year-SEED.html in the temporary directory]
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
}

impl Year {
    /// Returns whether every rule has held.
    pub fn run(&self) -> Result<bool, Error> {
        let seed = drawn(self.seed);
        let page = self.report.clone().unwrap_or_else(|| std::env::temp_dir().join(format!("barque-year-{seed}.html")));
        // A path that cannot be written is to fail before the hour is spent.
        std::fs::write(&page, "").map_err(Error::system("create the report"))?;
        let result = tempfile::NamedTempFile::new().map_err(Error::system("create a temporary file"))?;

        eprintln!("A year of operation, seed {seed}.");
        let mut driver = Command::new(DRIVER);
        driver.arg(Cluster::binary_beside()?).arg(format!("--seed={seed}")).arg("--result").arg(result.path());
        driver.args(self.only.iter().map(|event| format!("--only={event}")));
        driver.args(self.without.iter().map(|feature| format!("--without={feature}")));
        if self.short {
            driver.arg("--short");
        }
        if self.guests {
            driver.arg("--guests");
        }
        let status = driver.status().map_err(Error::system("run tests/machines/run_year.py from the checkout"))?;
        interruption::check()?;

        let bytes = std::fs::read(result.path()).map_err(Error::system("read the result of the year"))?;
        let report: Report = serde_json::from_slice(&bytes)
            .map_err(|error| Error::Aborted(format!("{DRIVER} has ended ({status}) without a result: {error}")))?;
        std::fs::write(&page, report.render(&format!("Seed {seed}"))).map_err(Error::system("write the report"))?;
        println!("The report is in {}.", page.display());
        Ok(report.passed())
    }
}
