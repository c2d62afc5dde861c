//! What a backup and its drill cost a cluster on the same cores: elections, heartbeats, and the agents' memory.

use std::path::Path;
use std::time::Instant;

use harness::figures::table;
use harness::s3::S3Server;
use harness::{Cluster, Error, IMAGE, Shape};
use serde_json::json;

use crate::usage::memory_mb;

/// Backs up `source` as the claim of a pod on the first of two nodes, and prints the table.
pub fn measure(server: &S3Server, source: &Path) -> Result<(), Error> {
    let program = Cluster::binary_beside()?;
    harness::ensure_image().and_then(|()| harness::fixture::drop_from_cache(&program))?;
    let cluster = Cluster::for_failover(&program, Shape { masters: 3, nodes: 2, runtime: "docker" })?;
    let (size, modes, file) = (json!({"storage": "1Ti"}), ["ReadWriteOnce"], server.file("objects.json"));
    let metadata = json!({"name": "data", "annotations": {"backup.barque/schedule": "never"}});
    let items = [
        ("PersistentVolume", json!({"capacity": size, "accessModes": modes, "hostPath": {"path": source}})),
        (
            "PersistentVolumeClaim",
            json!({"storageClassName": "", "accessModes": modes, "resources": {"requests": size}}),
        ),
        (
            "Pod",
            json!({"nodeName": "node-1", "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
            "containers": [{"name": "main", "image": IMAGE, "command": ["sleep", "100000"]}]}),
        ),
    ];
    let items = items.map(|(kind, spec)| json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec}));
    std::fs::write(&file, items.map(|item| item.to_string()).concat()).map_err(Error::system("write the objects"))?;
    cluster.kubectl(&["apply", "-f", &file.to_string_lossy()])?;
    cluster.kubectl(&["wait", "pod/data", "--for=condition=Ready", "--timeout=120s"])?;
    cluster.administer(&server.enable().replace("/prod", "/cluster").replace(&server.proxy.url(), &server.url()))?;

    let agents = cluster.nodes()?;
    let memory = || agents.iter().map(|it| format!("{:.1}", memory_mb(&[it.pid]))).collect::<Vec<_>>().join("; ");
    let (term, outages) = (cluster.term()?, cluster.heartbeat_outages()?);
    let mut rows = vec![vec!["the pod's agent; an idle one, MB".to_owned(), memory()]];
    for command in ["backup now pvc/data", "backup drill pvc/data"] {
        let started = Instant::now();
        cluster.administer(command)?;
        rows.push(vec![format!("barque {command}"), format!("{:.1?}", started.elapsed())]);
    }
    rows.extend([
        vec!["the agents afterwards, MB".to_owned(), memory()],
        vec!["elections".to_owned(), (cluster.term()? - term).to_string()],
        vec!["lost heartbeats".to_owned(), (cluster.heartbeat_outages()? - outages).to_string()],
    ]);
    println!("{}", table(&["in a cluster", "result"], &rows));
    Ok(())
}
