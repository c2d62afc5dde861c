//! Every deadline and bound of this crate, each with the reason for its size.

use std::time::Duration;

/// Queries, which an idle engine answers in milliseconds; a loaded one may take seconds.
pub const QUERY_DEADLINE: Duration = Duration::from_secs(15);

/// A list walks all containers of the engine and may wait for one that is being removed.
pub const LIST_DEADLINE: Duration = Duration::from_secs(30);

/// How often a refused list of images is repeated: `docker image prune` deletes many images in a row.
pub const IMAGE_LIST_RETRIES: u32 = 5;

/// The first and the longest pause before such a repetition.
pub const IMAGE_LIST_RETRY: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// Creating makes a file-system layer, slow on old storage drivers.
pub const CREATE_DEADLINE: Duration = Duration::from_secs(60);

/// Starting sets up namespaces, mounts and ports, and competes with every other start on the machine.
pub const START_DEADLINE: Duration = Duration::from_secs(120);

/// What a stop may take beyond the grace period: SIGKILL, unmounting and the engine's own bookkeeping.
pub const STOP_MARGIN: Duration = Duration::from_secs(30);

/// Removing deletes the container's layer; a busy mount is retried within this time.
pub const REMOVE_DEADLINE: Duration = Duration::from_secs(60);

/// Loading the sandbox image (a few kilobytes) or a test image (a few megabytes).
pub const LOAD_DEADLINE: Duration = Duration::from_secs(60);

/// How long the engine may neither take nor give a byte of an image archive. The classic store copies the whole image before
/// it sends the first one.
pub const ARCHIVE_SILENCE: Duration = Duration::from_secs(600);

/// The slowest unpacking of a loaded archive, during which the engine is silent.
pub const UNPACK_BYTES_PER_SECOND: u64 = 2 << 20;

/// The longest load of an archive: tens of gigabytes from a laptop.
pub const ARCHIVE_DEADLINE: Duration = Duration::from_secs(24 * 3600);

/// The size of the chunks of an archive: large enough that handing one to another thread costs little.
pub const ARCHIVE_CHUNK_BYTES: usize = 128 * 1024;

/// Chunks of an archive in flight between two threads.
pub const ARCHIVE_CHUNKS: usize = 8;

/// A pull that reports nothing for this long has a dead registry behind it.
pub const PULL_SILENCE: Duration = Duration::from_secs(300);

/// The longest pull: tens of gigabytes over a slow line.
pub const PULL_DEADLINE: Duration = Duration::from_secs(3600);

/// How long a port of a pod may take to accept a connection: it is on this machine, but its program may be busy.
pub const DIAL_DEADLINE: Duration = Duration::from_secs(10);

/// How long an ended exec may take to be recorded with its exit code: the engine closes the output first.
pub const EXIT_CODE_DEADLINE: Duration = Duration::from_secs(15);

/// The first and the longest pause between two inspections of an exec that has not started yet. Most probes have ended
/// before the first.
pub const EXEC_START_POLL: (Duration, Duration) = (Duration::from_millis(100), Duration::from_millis(500));

/// How often an open event stream is checked by a ping: a frozen engine keeps its socket open and says nothing.
pub const EVENTS_PING_INTERVAL: Duration = Duration::from_secs(20);

/// How soon an engine answers that it sends no events. One that takes longer is noticed by the next ping.
pub const EVENTS_REFUSAL: Duration = Duration::from_millis(100);

/// The first and the longest pause between attempts to reach the event stream again.
pub const EVENTS_RETRY: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(10));

/// How long the engine's `oom` event is waited for after an exit by a SIGKILL that the engine did not send. It follows
/// within some 0.1 s on a loaded machine; the node's list waits meanwhile.
pub const OOM_EVENT_WAIT: Duration = Duration::from_secs(1);

/// How long after an exit that event can come. It is not waited for if the container ended longer ago.
pub const OOM_EVENT_AGE_MAX: Duration = Duration::from_secs(30);

/// How long a running container is not inspected again, so that one restarted by hand soon shows its new start time.
pub const INSPECT_CACHE_LIFE: Duration = Duration::from_secs(60);

/// Inspections under way at once in one list: enough to hide latency, too few to crowd out other callers.
pub const INSPECT_PARALLEL: usize = 16;

/// Log bytes kept per file and number of files per container: what a kubelet keeps by default (10Mi, 5 files).
pub const LOG_FILE: (&str, &str) = ("10m", "5");

/// How long a followed log waits for an engine that restarts: as long as its pod does.
pub const LOG_RESUME_DEADLINE: Duration = Duration::from_secs(300);

/// The first and the longest pause between attempts to follow a log again.
pub const LOG_RESUME_RETRY: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

/// Messages at the end of a followed log that are read again when it ends: the engine loses what came in its last moment.
pub const LOG_END_MESSAGES: usize = 1000;

/// The smallest memory limit the engine accepts; smaller wishes are raised to it.
pub const MEMORY_MIN_BYTES: i64 = 6 * 1024 * 1024;

/// The smallest processor limit that the kernel takes, in thousand-millionths of a core; smaller wishes are raised to
/// it.
pub const CPU_LIMIT_MIN_NANOS: i64 = 10_000_000;

/// The time, in microseconds, in which a container may use what its processor limit allows: the kernel's default.
pub const CPU_PERIOD_MICROS: i64 = 100_000;

/// The smallest processor weight that the kernel knows; smaller wishes are raised to it.
pub const CPU_SHARES_MIN: i64 = 2;

/// Simulated events that a slow listener may leave unread before it gets a resync instead. Every simulated
/// node allocates room for all of them.
pub const SIM_EVENTS_MAX: usize = 64;

/// As [`SIM_EVENTS_MAX`], for the events of images.
pub const SIM_IMAGE_EVENTS_MAX: usize = 8;

/// Most bytes of a manifest or configuration that a simulated engine reads.
pub const SIM_METADATA_BYTES_MAX: u64 = 8 << 20;

/// Bytes in flight between a caller and a simulated process, per direction: beyond it the writer waits.
pub const SIM_PIPE_BYTES: usize = 64 * 1024;

/// Output chunks in flight from a simulated process.
pub const SIM_OUTPUT_CHUNKS: usize = 16;

/// Most bytes of a request's head that a simulated server reads.
pub const SIM_HEAD_BYTES_MAX: usize = 64 * 1024;

/// Lines that a simulated program may print, so that a hostile script does not fill memory.
pub const SIM_STEPS_MAX: usize = 1000;

/// Connections to a port of [`Sim::serve`](crate::sim::Sim::serve) that wait for their server; further ones are
/// refused.
pub const SIM_CONNECTIONS_WAITING: usize = 16;
