//! The time and memory of backups and restores, beside `restic` on the same files and the same server.
//!
//! It runs the job process of agents with the store's credentials. [`cluster`] adds one backup by a real agent.

mod cluster;

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use backup_model::credentials::Credentials;
use backup_model::job::{Access, COMMAND, Data, Job, Message, Operation, Output};
use backup_model::{BackupKey, Destination, Location, Subject};
use clap::Args;
use harness::figures::{Samples, table};
use harness::fixture::run;
use harness::s3::{S3Server, STORE};
use harness::{Cluster, Error};
use nix::fcntl::PosixFadviseAdvice::POSIX_FADV_DONTNEED;
use nix::fcntl::posix_fadvise;
use rand::rngs::SmallRng;
use rand::seq::index::sample;
use rand::{Rng, SeedableRng};

const LARGE_FILE: usize = 256 << 20;
const SMALL_FILE: usize = 4 << 10;

/// The flags.
#[derive(Debug, Args)]
pub struct Backups {
    /// GiB in files of 256 MiB; 0 skips them
    #[arg(long, default_value_t = 2)]
    gib: usize,
    /// Number of files of 4 KiB; 0 skips them
    #[arg(long, default_value_t = 100_000)]
    files: usize,
    /// Rounds, in which the two programs alternate
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Measure only Barque's first backup and its restore
    #[arg(long)]
    alone: bool,
}

#[derive(Default)]
struct Cost {
    times: Samples,
    peak_kib: u64,
}

impl Cost {
    /// Runs a command with the file `input`, and returns its output. The time includes syncing what it wrote.
    fn add(&mut self, command: &Command, dir: &Path, input: &str) -> Result<String, Error> {
        let (mut timed, peak, job) = (Command::new("time"), dir.join("peak"), dir.join("input"));
        timed.args(["-f", "%M", "-o"]).arg(&peak).arg(command.get_program()).args(command.get_args());
        timed.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        timed.stdin(fs::write(&job, input).and_then(|()| File::open(&job)).map_err(Error::system("write the job"))?);
        nix::unistd::sync();
        let (started, output) = (Instant::now(), run(&mut timed)?);
        nix::unistd::sync();
        self.times.add(started.elapsed());
        let peak = fs::read_to_string(peak).ok().and_then(|text| text.trim().parse().ok());
        self.peak_kib = self.peak_kib.max(peak.ok_or_else(|| Error::Answer("`time` reported no memory".into()))?);
        Ok(output)
    }

    fn text(&self) -> String {
        format!(
            "{:.1?}, {} MB",
            Duration::from_secs_f64(self.times.quantile(0.5) / 1e3),
            self.peak_kib * 1024 / 1_000_000
        )
    }
}

/// Prints the tables.
pub fn measure(options: &Backups) -> Result<(), Error> {
    for (name, count, size) in [
        (format!("{} GiB", options.gib), (options.gib << 30) / LARGE_FILE, LARGE_FILE),
        (format!("{} small files", options.files), options.files, SMALL_FILE),
    ] {
        if count > 0 {
            compare(options, &name, count, size)?;
        }
    }
    Ok(())
}

fn compare(options: &Backups, name: &str, count: usize, size: usize) -> Result<(), Error> {
    let (server, mut random) = (S3Server::start()?, SmallRng::seed_from_u64(1));
    let (dir, source) = (server.file(""), server.file("source"));
    // Half of each block is random, so the files compress to about half.
    let mut write = |number: usize, offset: usize, length: usize| {
        let (folder, mut bytes) = (source.join((number / 100).to_string()), vec![b'x'; length]);
        bytes.chunks_mut(1024).step_by(2).for_each(|half| random.fill_bytes(half));
        fs::create_dir_all(&folder)?;
        File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(folder.join(number.to_string()))?
            .write_all_at(&bytes, offset as u64)
    };
    (0..count).try_for_each(|number| write(number, 0, size)).map_err(Error::system("write the files"))?;
    // SeaweedFS holds its second write until 15 s after its start.
    server.request("PUT", "warm", &["-d", "x"])?;
    // Files that have changed just before a backup are read again by the next. These are to count as older.
    let time = base::clock::now() + jiff::SignedDuration::from_hours(24);
    let back_up = |parent| Operation::Backup { source: Data::Directory(source.clone()), parent, time };
    let ([mut backup, mut restore], mut first) = (<[[Cost; 2]; 2]>::default(), Output::default());
    for round in 1..=options.rounds {
        // Nothing is deleted between rounds: ext4 is slow to reuse inodes that were just freed.
        let [own, other] = ["barque", "restic"].map(|program| dir.join(format!("{program}-{round}")));
        fs::create_dir(&own).map_err(Error::system("create a directory"))?;
        drop_files_from_cache(&source)?;
        first = job(&server, round, back_up(None), &mut backup[0])?;
        let (snapshot, target) = (first.snapshot.clone(), Some(Data::Directory(own.clone())));
        job(&server, round, Operation::Restore { snapshot, target }, &mut restore[0])?;
        run(Command::new("diff").arg("-rq").args([&source, &own]))?;
        if !options.alone {
            let restic = || server.restic(&format!("restic-{round}"), "word");
            run(restic().arg("init"))?;
            drop_files_from_cache(&source)?;
            backup[1].add(restic().arg("backup").arg(&source), &dir, "")?;
            restore[1].add(restic().args(["restore", "latest", "--target"]).arg(other), &dir, "")?;
        }
        eprintln!("{name}: round {round} of {} is done; the backup took {}", options.rounds, backup[0].text());
    }
    let row = |what: &str, [own, other]: &[Cost; 2]| {
        let ratio = own.times.quantile(0.5) / other.times.quantile(0.5);
        let beside = if options.alone { Default::default() } else { [other.text(), format!("{ratio:.2}")] };
        [[format!("{name}: {what}"), own.text()], beside].concat()
    };
    let rows = [row("first backup", &backup), row("restore", &restore)];
    println!("{}", table(&["median time, peak memory", "Barque", "restic", "ratio"], &rows));
    if options.alone {
        return Ok(());
    }
    let changes: Vec<(&str, Vec<usize>)> = match size {
        LARGE_FILE => vec![("of each file", (0..count).collect())],
        _ => vec![
            ("of the files, one in each directory,", (0..count).step_by(100).collect()),
            ("of the files, chosen at random,", sample(&mut SmallRng::seed_from_u64(2), count, count / 100).into_vec()),
        ],
    };
    let ((offset, length), mut parent) =
        (if size == LARGE_FILE { (size / 3, size / 100) } else { (0, size) }, first.snapshot);
    for (what, files) in changes {
        files.into_iter().try_for_each(|it| write(it, offset, length)).map_err(Error::system("change the files"))?;
        let next = job(&server, options.rounds, back_up(Some(parent)), &mut Cost::default())?;
        let percent = 100.0 * next.uploaded as f64 / first.uploaded as f64;
        println!("After 1 % {what} has changed, a backup uploads {percent:.2} % as much as the first.\n");
        parent = next.snapshot;
    }
    cluster::measure(&server, &source)
}

/// A snapshot is always read from the disk. And the first program must not fill the cache for the second.
fn drop_files_from_cache(source: &Path) -> Result<(), Error> {
    nix::unistd::sync();
    let evict = |file: fs::DirEntry| Ok(posix_fadvise(File::open(file.path())?, 0, 0, POSIX_FADV_DONTNEED)?);
    let evict_all = |folder: fs::DirEntry| fs::read_dir(folder.path())?.try_for_each(|file| evict(file?));
    let result = fs::read_dir(source).and_then(|mut folders| folders.try_for_each(|folder| evict_all(folder?)));
    result.map_err(Error::system("drop the files from the page cache"))
}

fn job(server: &S3Server, generation: u32, operation: Operation, cost: &mut Cost) -> Result<Output, Error> {
    let location = Location::parse(STORE, Some(&server.url()), None).map_err(Error::Answer)?;
    let credentials = fs::read_to_string(server.file("first.env")).ok().and_then(|text| Credentials::parse(&text).ok());
    let access = Access::Direct(Destination { location, credentials, ca: None });
    let job = Job { access, repository: BackupKey::new([0; 32]).repository(&Subject::STATE, generation), operation };
    let output = cost.add(
        Command::new(Cluster::binary_beside()?).arg(COMMAND),
        &server.file(""),
        &serde_json::json!(job).to_string(),
    )?;
    match serde_json::from_str(output.lines().last().unwrap_or_default()) {
        Ok(Message::Finished(Ok(output))) => Ok(output),
        _ => Err(Error::Answer(output)),
    }
}
