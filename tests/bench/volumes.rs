//! The volumes benchmark: what a claim adds to the start of a pod, how long many claims take, and what PostgreSQL does on a
//! volume beside the machine's own folder.

use std::time::{Duration, Instant};

use harness::figures::{Samples, table};
use harness::{Cluster, Error, IMAGE, POSTGRES_IMAGE, Shape};
use serde_json::{Value, json};

/// How long a pod may take.
const PATIENCE: Duration = Duration::from_secs(120);
/// Claims that are bound at once.
const CLAIMS: usize = 100;

#[derive(Debug, clap::Args)]
pub struct Volumes {
    /// Pods of each kind
    #[arg(long, default_value_t = 10)]
    pods: usize,
    /// Rounds of PostgreSQL's benchmark
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Seconds of each of its runs
    #[arg(long, default_value_t = 10)]
    seconds: u32,
}

/// Measures all of it, and prints a table for each part.
pub fn measure(volumes: &Volumes) -> Result<(), Error> {
    harness::ensure_image()?;
    harness::ensure_postgres_image()?;
    let program = Cluster::binary_beside()?;
    let cluster = Cluster::for_failover(&program, Shape { masters: 3, nodes: 3, runtime: "docker" })?;
    println!("{}", starts(&cluster, volumes.pods)?);
    println!("{}", transactions(&cluster, volumes)?);
    drop(cluster);
    let cluster = Cluster::for_failover(&program, Shape { masters: 3, nodes: 3, runtime: "sim" })?;
    println!("{}", at_once(&cluster)?);
    Ok(())
}

fn create(cluster: &Cluster, objects: &[Value]) -> Result<(), Error> {
    let path = cluster.dir().join("objects.json");
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    std::fs::write(&path, list.to_string()).map_err(Error::system("write the manifest"))?;
    cluster.kubectl(&["create", "-f", &path.display().to_string()]).map(drop)
}

fn claim(name: &str, size: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}})
}

fn pod(name: &str, container: Value, volumes: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [container], "volumes": volumes}})
}

/// Pods with a new claim and pods without one, in alternation.
fn starts(cluster: &Cluster, pods: usize) -> Result<String, Error> {
    let (mut with, mut without) = (Samples::default(), Samples::default());
    let container = json!({"name": "main", "image": IMAGE, "command": ["sleep", "1000000"]});
    for number in 0..pods {
        for (claims, samples) in [(false, &mut without), (true, &mut with)] {
            let name = format!("{}-{number}", if claims { "with" } else { "without" });
            let volume = json!([{"name": "data", "persistentVolumeClaim": {"claimName": name}}]);
            let pod = pod(&name, container.clone(), if claims { volume } else { json!([]) });
            let objects = if claims { vec![claim(&name, "1Gi"), pod] } else { vec![pod] };
            let began = Instant::now();
            create(cluster, &objects)?;
            running(cluster, &name)?;
            samples.add(began.elapsed());
            cluster.kubectl(&["delete", "pod", &name, "--wait=false"])?;
        }
    }
    let row = |what: &str, samples: &Samples, allowed: String| {
        vec![what.to_owned(), format!("{:.0} / {:.0}", samples.quantile(0.5), samples.worst()), allowed]
    };
    let allowed = format!("{:.0}", without.quantile(0.5) + 1_000.0);
    let rows = [row("without a claim", &without, String::new()), row("with a new claim of 1 GiB", &with, allowed)];
    Ok(table(&["from kubectl create until a pod runs", "ms (median / worst)", "allowed, ms"], &rows))
}

fn running(cluster: &Cluster, name: &str) -> Result<(), Error> {
    cluster.wait(&format!("pod {name}"), PATIENCE, || {
        let phase = cluster.kubectl(&["get", "pod", name, "-o", "jsonpath={.status.phase}"])?;
        Ok((phase == "Running").then_some(()))
    })
}

/// PostgreSQL's own benchmark on a volume, on a folder of the machine and on an emptyDir, in alternation.
fn transactions(cluster: &Cluster, volumes: &Volumes) -> Result<String, Error> {
    let folder = cluster.dir().join("host-folder");
    std::fs::create_dir(&folder).map_err(Error::system("make a folder"))?;
    let everybody = std::os::unix::fs::PermissionsExt::from_mode(0o777);
    std::fs::set_permissions(&folder, everybody).map_err(Error::system("open a folder to all users"))?;
    let places = [
        ("a folder of the machine", "host", json!({"hostPath": {"path": folder}})),
        ("a volume of the class local", "local", json!({"persistentVolumeClaim": {"claimName": "rows"}})),
        ("an emptyDir", "empty", json!({"emptyDir": {}})),
    ];
    let script = "initdb --pgdata /data/rows --auth trust > /dev/null && exec postgres -D /data/rows -c jit=off \
                  -c unix_socket_directories=/tmp";
    let container = json!({"name": "main", "image": POSTGRES_IMAGE, "command": ["sh", "-c", script],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    create(cluster, &[claim("rows", "2Gi")])?;
    let inside = |pod: &str, words: &[&str]| {
        let exec = ["exec", pod, "--"];
        cluster.kubectl(&[&exec, words].concat())
    };
    for (_, name, source) in &places {
        let mut volume = source.clone();
        volume["name"] = json!("data");
        create(cluster, &[pod(name, container.clone(), json!([volume]))])?;
        cluster.wait("PostgreSQL", PATIENCE, || inside(name, &["pg_isready", "-h", "/tmp"]).map(Some))?;
        inside(name, &["pgbench", "-h", "/tmp", "-U", "postgres", "-i", "-q", "-s", "5", "postgres"])?;
    }
    let seconds = volumes.seconds.to_string();
    let mut rates = vec![Vec::new(); places.len()];
    for _ in 0..volumes.rounds {
        for ((_, name, _), rates) in places.iter().zip(&mut rates) {
            let words = ["pgbench", "-h", "/tmp", "-U", "postgres", "-c", "4", "-T", &seconds, "postgres"];
            let said = inside(name, &words)?;
            let rate =
                said.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse::<f64>().ok());
            rates.push(rate.ok_or(Error::Answer(said))?);
        }
    }
    let median = |rates: &Vec<f64>| {
        let mut sorted = rates.clone();
        sorted.sort_by(f64::total_cmp);
        sorted.get(sorted.len() / 2).copied().unwrap_or(f64::NAN)
    };
    let of_folder = median(&rates[0]);
    let rows: Vec<Vec<String>> = places
        .iter()
        .zip(&rates)
        .map(|((what, name, _), rates)| {
            let allowed = if *name == "local" { "0.9" } else { "" };
            let rate = median(rates);
            vec![(*what).to_owned(), format!("{rate:.0}"), format!("{:.2}", rate / of_folder), allowed.to_owned()]
        })
        .collect();
    Ok(table(&["pgbench with four clients on", "transactions/s (median)", "ratio", "allowed"], &rows))
}

/// Many pods with a claim each, all at once; containers are simulated.
fn at_once(cluster: &Cluster) -> Result<String, Error> {
    let names: Vec<String> = (0..CLAIMS).map(|number| format!("many-{number}")).collect();
    let container = json!({"name": "main", "image": IMAGE});
    let objects: Vec<Value> = names
        .iter()
        .flat_map(|name| {
            let volume = json!([{"name": "data", "persistentVolumeClaim": {"claimName": name}}]);
            [claim(name, "64Mi"), pod(name, container.clone(), volume)]
        })
        .collect();
    create(cluster, &objects)?;
    let began = Instant::now();
    cluster.wait("all claims", PATIENCE, || {
        let phases = cluster.kubectl(&["get", "pvc", "-o", "jsonpath={.items[*].status.phase}"])?;
        Ok((phases.split(' ').filter(|phase| *phase == "Bound").count() == CLAIMS).then_some(()))
    })?;
    let row = vec![CLAIMS.to_string(), format!("{:.1}", began.elapsed().as_secs_f64()), "5".to_owned()];
    Ok(table(&["claims created at once", "all bound after, s", "allowed, s"], &[row]))
}
