//! A Helm chart for tests of restores: a claim, a Deployment that mounts it, a ConfigMap and a ClusterRole.

use std::fs;
use std::process::Command;

use harness::fixture::run;

use super::Shop;

const HELM: &str = "helm-of-1.37";
/// Like many charts, it sets the namespace of each object.
const TEMPLATE: &str = r#"
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: files
  namespace: {{ .Release.Namespace }}
  annotations: {backup.barque/schedule: never}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: app
  namespace: {{ .Release.Namespace | quote }}
data:
  setting: {{ .Values.setting | quote }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: app
  namespace: {{ .Release.Namespace }}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      containers: [{name: main, image: any, args: [{{ .Values.setting | quote }}]}]
      volumes: [{name: files, persistentVolumeClaim: {claimName: files}}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: app-{{ .Release.Namespace }}
"#;

pub fn is_installed() -> bool {
    harness::fetched_client(HELM).is_some()
}

impl Shop {
    /// Runs Helm, with arguments that are separated by spaces.
    #[track_caller]
    pub(super) fn helm(&self, line: &str) -> String {
        let mut helm = Command::new(harness::fetched_client(HELM).unwrap());
        for home in ["HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME", "KUBECACHEDIR"] {
            helm.env(home, self.server.file("helm"));
        }
        run(helm.args(line.split(' ')).arg("--kubeconfig").arg(self.cluster.kubeconfig())).unwrap()
    }

    /// Installs or upgrades the release `app`, and waits for its pod.
    #[track_caller]
    pub(super) fn release(&self, namespace: &str, setting: &str) {
        let chart = self.server.file("chart");
        fs::create_dir_all(chart.join("templates")).unwrap();
        fs::write(chart.join("Chart.yaml"), "apiVersion: v2\nname: app\nversion: 1.0.0\n").unwrap();
        fs::write(chart.join("templates/all.yaml"), TEMPLATE).unwrap();
        let chart = chart.display();
        self.helm(&format!("upgrade --install app {chart} -n {namespace} --create-namespace --set setting={setting}"));
        self.await_release(namespace);
    }

    #[track_caller]
    pub(super) fn await_release(&self, namespace: &str) {
        self.kubectl(&format!("rollout status deployment/app -n {namespace} --timeout=60s"));
    }

    /// The value that the release's ConfigMap has.
    pub(super) fn setting(&self, namespace: &str) -> String {
        self.kubectl(&format!("get configmap/app -n {namespace} -o jsonpath={{.data.setting}}"))
    }
}
