//! Commands about running workloads: rollouts, logs, programs in containers, nodes.

use std::io::{Read, Write};
use std::net::TcpStream;

use super::{PATIENCE, Shell, WEB};

pub fn workload_and_node_operations_work(shell: &Shell) {
    shell.reads("apply -f -", WEB, "deployment.apps/web created");
    shell.does(&[
        ("rollout status deployment/web --timeout=60s", "successfully rolled out"),
        ("logs deployment/web --all-containers --tail=1", "started"),
        ("logs -l app=web --prefix --tail=1", "[pod/web-"),
        ("exec deployment/web -- echo inside", "=inside"),
        ("set image deployment/web main=web:2", "image updated"),
        ("rollout status deployment/web --timeout=60s", "successfully rolled out"),
        ("rollout history deployment/web", "REVISION|1|2"),
        ("rollout history deployment/web --revision=2", "web:2"),
        ("rollout undo deployment/web --to-revision=1", "rolled back"),
        ("get deployment web -o jsonpath={.spec.template.spec.containers[0].image}", "=web:1"),
        ("rollout restart deployment/web", "restarted"),
        ("rollout status deployment/web --timeout=60s", "successfully rolled out"),
        ("rollout pause deployment/web", "paused"),
        ("set image deployment/web main=web:3", "image updated"),
        ("get deployment web -o jsonpath={.spec.paused}", "=true"),
        ("rollout resume deployment/web", "resumed"),
        ("rollout status deployment/web --timeout=60s", "successfully rolled out"),
        ("scale deployment web --replicas=3", "scaled"),
        ("rollout status deployment/web --timeout=60s", "successfully rolled out"),
        ("run copier --image=web:1 --restart=Never --stdin --attach=false -- cat", "pod/copier created"),
        ("wait pod/copier --for=condition=Ready --timeout=60s", "condition met"),
        ("debug copier --image=web:1 --container=debugger --profile=general -- sleep infinity", ""),
        ("get pod copier -o jsonpath={.spec.ephemeralContainers[*].name}", "=debugger"),
        ("debug copier --copy-to=twin --set-image=*=web:2 --profile=general", ""),
        ("get pod twin -o jsonpath={.spec.containers[*].image}", "=web:2"),
        ("debug node/node-1 --image=web:1 --profile=general -- sleep infinity", "node-debugger-node-1-"),
        ("taint nodes node-2 a=b:NoSchedule", "tainted"),
        ("describe node node-2", "a=b:NoSchedule"),
        ("taint nodes node-2 a-", "untainted"),
        ("cordon node-1", "node/node-1 cordoned"),
        ("get node node-1", "Ready,SchedulingDisabled"),
        ("drain node-1 --dry-run=server --force --ignore-daemonsets", "(server dry run)"),
        ("drain node-1 --force --ignore-daemonsets --timeout=60s", "node/node-1 drained"),
        ("get pods --field-selector=spec.nodeName=node-1 -o name", "="),
        ("uncordon node-1", "node/node-1 uncordoned"),
        ("rollout status deployment/web --timeout=60s", "successfully rolled out"),
        ("delete deployment web --timeout=60s", "deleted"),
        ("wait pods,replicasets -l app=web --for=delete --timeout=60s", ""),
    ]);
    let stuck = r#"{"spec": {"nodeSelector": {"no": "such"}}}"#;
    shell.does(&[(&format!("run stuck --image=web:1 --overrides='{stuck}'"), "pod/stuck created")]);
    let reason = "0/2 nodes are available|didn't match Pod's node affinity/selector";
    shell.until("describe pod stuck", &format!("FailedScheduling|{reason}"));
    // What is typed goes into the container, and comes back from it.
    shell.does(&[
        ("run echoing --image=web:1 --restart=Never --stdin --attach=false -- cat", "pod/echoing created"),
        ("wait pod/echoing --for=condition=Ready --timeout=60s", "condition met"),
    ]);
    shell.reads("exec -i echoing -- cat", "typed\n", "=typed");
    shell.refuses("exec echoing -- sh -c 'exit 3'", "", "exit code 3");
    let (_, said) = shell.run("attach -i echoing", "typed too\n");
    assert!(said.contains("typed too"), "{said}");
    // Made, attached to, and gone with the end of what is typed.
    let passing = "run passing --image=web:1 --restart=Never --rm -i -- cat";
    shell.reads(passing, "typed at once\n", "typed at once|pod \"passing\" deleted");
    shell.does(&[("wait pod/passing --for=delete --timeout=60s", "")]);

    shell.does(&[
        ("run listening --image=web:1 --restart=Never -- listen 7000", "pod/listening created"),
        ("wait pod/listening --for=condition=Ready --timeout=60s", "condition met"),
    ]);
    let mut forwarding = shell.starts("port-forward listening :7000");
    // Forwarding from 127.0.0.1:40123 -> 7000
    let line = forwarding.says("Forwarding from 127.0.0.1:");
    let address = line.split(' ').find(|word| word.contains(':')).expect("an address");
    let mut stream = TcpStream::connect(address).expect("kubectl listens");
    stream.set_read_timeout(Some(PATIENCE)).expect("a time limit");
    stream.write_all(b"hello").expect("it is sent");
    let mut heard = [0; 5];
    stream.read_exact(&mut heard).expect("an echo");
    assert_eq!(&heard, b"hello");
}
