# shellcheck shell=bash
# Functions that start a real Kubernetes for the differential tests. They write their files to the working directory, and use fixed
# ports, so they need a network namespace.

fail() { printf 'kubernetes: %s\n' "$*" >&2; exit 1; }
start() { "${@:2}" >"$1.log" 2>&1 & }

await() { # COMMAND...
  until "$@" >await.log 2>&1; do
    [ "$SECONDS" -lt 300 ] || { tail -n 3 ./*.log >&2; fail "timed out waiting for: $*"; }
    sleep 0.5
  done
}

# One certificate serves as authority, server and administrator for all components.
write_credentials() { # ADDRESS
  openssl req -x509 -newkey rsa:2048 -nodes -keyout tls.key -out tls.crt -subj /O=system:masters/CN=oracle -days 1 \
    -addext "subjectAltName=IP:127.0.0.1,IP:$1" 2>/dev/null
  cat >kubeconfig <<END
{apiVersion: v1, kind: Config, current-context: oracle, contexts: [{name: oracle, context: {cluster: oracle, user: oracle}}],
 clusters: [{name: oracle, cluster: {server: "https://127.0.0.1:6443", certificate-authority: tls.crt}}],
 users: [{name: oracle, user: {client-certificate: tls.crt, client-key: tls.key}}]}
END
}

start_etcd() { start etcd etcd --data-dir etcd --unsafe-no-fsync; }

start_api_server() { # PROGRAMS ADDRESS FLAG...
  start_etcd
  start apiserver "$1/kube-apiserver" --etcd-servers http://127.0.0.1:2379 --advertise-address "$2" --allow-privileged \
    --tls-cert-file tls.crt --tls-private-key-file tls.key --client-ca-file tls.crt --authorization-mode RBAC \
    --service-cluster-ip-range 10.96.0.0/16 --service-account-issuer https://oracle.invalid \
    --service-account-key-file tls.key --service-account-signing-key-file tls.key "${@:3}"
}

start_scheduler() { # PROGRAMS FLAG...
  start scheduler "$1/kube-scheduler" --kubeconfig kubeconfig --secure-port 0 --leader-elect=false "${@:2}"
}

start_controllers() { # PROGRAMS FLAG...
  start controllers "$1/kube-controller-manager" --kubeconfig kubeconfig --secure-port 0 --leader-elect=false \
    --root-ca-file tls.crt --service-account-private-key-file tls.key --flex-volume-plugin-dir plugins "${@:2}"
}
