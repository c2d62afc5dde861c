//! Small requests that would take much memory or time. Each is refused as fast as an ordinary one, and changes nothing.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;

use super::refusal_table::*;
use super::*;

/// The processor time that all of these may take together, as a multiple of what an ordinary large object takes. They take ten. To do
/// what is asked would take a hundred and more.
const TIMES_AN_ORDINARY_ONE_MAX: u64 = 40;

/// The same of memory: most that the whole process, this test's own lists included, may ever have held.
const MEMORY_KIB_MAX: u64 = 1 << 20;

/// Whether this process runs one test only, so that what it uses is the test's. nextest, which `make test` uses, says so.
fn alone_in_process() -> bool {
    std::env::var("NEXTEST_EXECUTION_MODE").as_deref() == Ok("process-per-test")
}

/// The most memory that this process has held so far, in KiB.
fn peak_memory_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB"));
    peak.expect("Linux tells it").parse().unwrap()
}

/// The processor time that this process has used so far, in ticks of 10 ms. Unlike a clock, it does not run on while other programs
/// have the processors.
fn processor_ticks() -> u64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let after_name = stat.rsplit_once(") ").expect("the name stands in brackets").1;
    // User and system time are the 14th and 15th field; the third follows the name.
    after_name.split(' ').skip(11).take(2).map(|field| field.parse::<u64>().unwrap()).sum()
}

#[tokio::test]
async fn yaml_patch_and_gzip_bombs_are_rejected_with_bounded_cpu_and_memory() {
    let world = World::new().await;
    let (there, apply) = (format!("{CM}/there"), format!("{CM}/there?fieldManager=m"));
    world.post(CM, &config_map("there")).await.expect(201);
    // Nine lists, each of nine of the one before: 387 million texts.
    let mut laughs = "a0: &a0 [lol, lol, lol, lol, lol, lol, lol, lol, lol]\n".to_owned();
    for level in 1..9 {
        let before = vec![format!("*a{}", level - 1); 9].join(", ");
        laughs += &format!("a{level}: &a{level} [{before}]\n");
    }
    // One long text, said a thousand times: a gigabyte.
    let mut echo = format!("metadata: {{name: x}}\ndata:\n  first: &a {}\n", "x".repeat(1 << 20));
    (0..1_000).for_each(|at| echo += &format!("  k{at}: *a\n"));
    // Each copy holds all copies before it.
    let copies: Vec<Value> =
        (0..40).map(|at| json!({"op": "copy", "from": "", "path": format!("/data/c{at}")})).collect();
    let copies = json!(copies).to_string();
    let many = json!(vec![json!({"op": "test", "path": "/data/a", "value": "1"}); 10_001]).to_string();
    // Ten thousand times the whole of a long list moves by one place.
    let mut moves = vec![json!({"op": "add", "path": "/list", "value": vec![0; 1_000_000]})];
    moves.extend((0..9_999).map(|_| json!({"op": "add", "path": "/list/0", "value": 0})));
    let moves = json!(moves).to_string();
    let asking = |amount: &str| {
        let mut value = pod("x");
        value["spec"]["containers"][0]["resources"] = json!({"requests": {"memory": amount}});
        value.to_string()
    };
    let (exponent, digits) = (asking("1e999999999"), asking(&"9".repeat(1 << 20)));
    // A million containers, each of which would get its defaults.
    let empty =
        format!(r#"{{"metadata":{{"name":"x"}},"spec":{{"containers":[{}]}}}}"#, vec!["{}"; 1_000_000].join(","));
    // In a list of objects, null is an empty one.
    let nulls =
        format!(r#"{{"metadata":{{"name":"x"}},"spec":{{"containers":[{}]}}}}"#, vec!["null"; 600_000].join(","));
    let requirements = format!("{CM}?labelSelector={}", vec!["a!%3Db"; 2_000].join(","));
    let fields = format!("{CM}?fieldSelector={}", vec!["metadata.name!%3Db"; 2_000].join(","));
    // Compressing this takes longer than all the requests, so it is done before the measurement.
    let mut packer = GzEncoder::new(Vec::new(), Compression::best());
    for _ in 0..256 {
        packer.write_all(&vec![b' '; 1 << 20]).unwrap();
    }
    packer.write_all(config_map("packed").to_string().as_bytes()).unwrap();
    let packed = packer.finish().unwrap();
    let mut ordinary = config_map("ordinary");
    ordinary["data"] =
        (0..20_000).map(|at| (format!("key-{at}"), json!("value"))).collect::<serde_json::Map<_, _>>().into();
    let before = processor_ticks();
    world.post(CM, &ordinary).await.expect(201);
    let ordinary = processor_ticks() - before;
    let before = processor_ticks();
    refuse(
        &world,
        vec![
            row("POST", CM, YAML, &laughs, BAD, "error decoding YAML"),
            row("PATCH", &apply, APPLY, &laughs, BAD, "error decoding YAML"),
            row("POST", CM, YAML, &echo, BAD, "error decoding YAML"),
            row("PATCH", &apply, APPLY, &echo, BAD, "error decoding YAML"),
            row("PATCH", &there, JSON_PATCH, &copies, INVALID, "exceeding the limit 3145728"),
            row("PATCH", &there, JSON_PATCH, &many, TOO_LARGE, "maximum operations in a JSON patch is 10000"),
            row("PATCH", &there, JSON_PATCH, &moves, INVALID, "move more than 100000000 elements of lists"),
            row("POST", PODS, JSON, &exponent, BAD, "exponent"),
            row("POST", PODS, JSON, &digits, BAD, "digits"),
            row("POST", PODS, JSON, &empty, TOO_LARGE, "holds more than 100000 objects"),
            row("POST", PODS, JSON, &nulls, TOO_LARGE, "holds more than 100000 objects"),
            row("POST", PODS, YAML, &empty, TOO_LARGE, "holds more than 100000 objects"),
            row("GET", requirements, JSON, b"", BAD, "more than 1024 requirements"),
            row("GET", fields, JSON, b"", BAD, "more than 1024 terms"),
        ],
    )
    .await;
    // Bodies are not decompressed, whatever their encoding header says.
    let headers = [("content-type", JSON), ("content-encoding", "gzip")];
    world.send(admin(), "POST", CM, &headers, &packed).await.expect(400);
    let all = processor_ticks() - before;
    if alone_in_process() {
        assert!(all < TIMES_AN_ORDINARY_ONE_MAX * ordinary, "{all} ticks, and {ordinary} for an ordinary object");
        assert!(peak_memory_kib() < MEMORY_KIB_MAX, "{} KiB", peak_memory_kib());
    }
}
