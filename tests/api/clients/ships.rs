//! The custom kind Ship: what every operator of these tests must do with its objects, also while the leader dies.

use super::{Harbour, Way, beside};

/// Ships that are launched while the leader dies.
const FLEET: [&str; 4] = ["brig", "cog", "dhow", "junk"];

impl Harbour {
    /// Defines the ships that operators look after.
    pub fn define_ships(&self) {
        let path = beside("ships.yaml");
        self.cluster.kubectl(&["apply", "-f", path.to_str().expect("a name")]).expect("the definition");
        let established = ["wait", "--for=condition=Established", "crd/ships.example.com", "--timeout=60s"];
        self.cluster.kubectl(&established).expect("an established definition");
    }

    /// Creates a ship, or changes it.
    pub fn ship(&self, way: &Way, name: &str, masts: u8) {
        let ship = serde_json::json!({
            "apiVersion": "example.com/v1", "kind": "Ship", "metadata": {"name": name}, "spec": {"masts": masts},
        });
        let path = self.folder.path().join("ship.json");
        std::fs::write(&path, ship.to_string()).expect("a file");
        self.kubectl(way, &format!("apply -f {}", path.display()));
    }

    /// The leader dies while the operators have work, which they finish; then they let all ships go. `status` is where they say
    /// what they did for a new ship, `reasons` are those of the events that they tell.
    pub fn lose_leader_with_ships_under_way(&self, status: &str, reasons: [&str; 2]) {
        for way in &self.ways {
            FLEET.iter().for_each(|name| self.ship(way, name, 1));
        }
        self.kill_leader();
        for way in &self.ways {
            for name in FLEET {
                self.shows(way, &format!("get ship {name} -o jsonpath={{.status.{status}}}"), "1");
                self.ship(way, name, 2);
                self.shows(way, &format!("get configmap {name}-log -o jsonpath={{.data.masts}}"), "2");
            }
            // It returns once the operator has let go of each.
            self.kubectl(way, "delete ships --all --timeout=60s");
            self.told(way, "argo", &reasons);
            // The log books go with their ships.
            self.shows(way, "get configmaps -o name", "configmap/kube-root-ca.crt\n");
        }
    }
}
