//! Ways around what forbids pods (Pod Security, LimitRanges, admission policies, webhooks): each of them, for each list
//! of containers, through each subresource, with each kind of write. The namespace `free` has none of them: the same
//! request must succeed there.

use super::hooks::{Hook, VALIDATING, configuration};
use super::refusal_table::{APPLY, JSON, JSON_PATCH, MERGE, STRATEGIC, YAML};
use super::*;

/// What a request is up to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Aim {
    /// A new pod with a forbidden container.
    Create,
    /// A forbidden image for a container that is there.
    Image,
    /// A forbidden container beside one that runs.
    Beside,
    /// More than is allowed for a container that is there.
    Resize,
}
use Aim::{Beside, Create, Image, Resize};

/// The namespaces, and what their rules are about. Limits know no images, and the standards no amounts; debug containers have none.
const RULES: [(&str, &[Aim]); 5] = [
    ("free", &[]),
    ("standard", &[Create, Image, Beside]),
    ("limits", &[Create, Resize]),
    ("policy", &[Create, Image, Beside, Resize]),
    ("webhook", &[Create, Image, Beside, Resize]),
];

const LISTS: [&str; 3] = ["containers", "initContainers", "ephemeralContainers"];

/// What no rule lets in: an image, and an amount.
fn is_bad(pod: &Value) -> bool {
    let mut all = LISTS.iter().flat_map(|list| pod["spec"][list].as_array().into_iter().flatten());
    all.any(|one| one["image"] == "bad" || one["resources"]["limits"]["cpu"] == "9")
}

const POLICY: &str = "(object.spec.containers + object.spec.?initContainers.orValue([]) + object.spec.?ephemeralContainers.orValue([])) \
                      .all(one, one.image != 'bad' && one.?resources.limits.cpu.orValue('') != '9')";

fn container(name: &str, image: &str, cpu: &str) -> Value {
    let amounts = json!({"cpu": cpu});
    json!({"name": name, "image": image, "securityContext": {"privileged": true}, "resources": {"limits": amounts, "requests": amounts}})
}

fn debugger() -> Value {
    json!({"name": "debug", "image": "bad", "securityContext": {"privileged": true}})
}

fn with(name: &str, list: &str, one: &Value) -> Value {
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
        "spec": {"containers": [container("main", "old", "1")], "initContainers": [container("init", "old", "1")]}});
    pod["spec"][list] = json!([one]);
    pod
}

/// A request: method, path, content type and body.
type Sent = (&'static str, String, &'static str, Value);

/// Every form in which a new pod may come.
fn creations(pods: &str, pod: &Value) -> Vec<Sent> {
    let path = format!("{pods}/{}?fieldManager=x", pod["metadata"]["name"].as_str().unwrap());
    vec![
        ("POST", pods.to_owned(), JSON, pod.clone()),
        ("POST", pods.to_owned(), YAML, pod.clone()),
        ("PATCH", path, APPLY, pod.clone()),
    ]
}

/// Every form in which one list of a pod may be replaced, through a door of it.
fn changes(path: &str, pod: &Value, list: &str, all: &Value) -> Vec<Sent> {
    let mut whole = pod.clone();
    whole["spec"][list] = all.clone();
    let part = json!({"spec": {list: all}});
    let operation = json!([{"op": "add", "path": format!("/spec/{list}"), "value": all}]);
    let applied =
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": pod["metadata"]["name"]}, "spec": {list: all}});
    vec![
        ("PUT", path.to_owned(), JSON, whole),
        ("PATCH", path.to_owned(), MERGE, part.clone()),
        ("PATCH", path.to_owned(), STRATEGIC, part),
        ("PATCH", path.to_owned(), JSON_PATCH, operation),
        ("PATCH", format!("{path}?fieldManager=x&force=true"), APPLY, applied),
    ]
}

impl World {
    /// Sends a request in each form, each about a pod of its own, and holds what is stored against what should be.
    async fn tries(&self, namespace: &str, about: &str, gets_in: bool, form: impl Fn(&str, &Value) -> Vec<Sent>) {
        let pods = format!("/api/v1/namespaces/{namespace}/pods");
        let forms = form("none", &with("none", "containers", &container("main", "old", "1"))).len();
        for at in 0..forms {
            let name = format!("{}-{at}", about.to_lowercase().replace(' ', "-"));
            let there = self.get(&format!("{pods}/{name}")).await;
            let there = if there.code == 200 { there.value() } else { Value::Null };
            let (method, path, media, body) = form(&name, &there).swap_remove(at);
            let answer =
                self.send(admin(), method, &path, &[("content-type", media)], body.to_string().as_bytes()).await;
            let stored =
                self.api.store.current().get(&Key::new("pods", namespace, &name)).map(|pod| pod.to_value().unwrap());
            let about = format!("{namespace}: {about}, {method} {path} as {media}: {} {}", answer.code, answer.text);
            assert_eq!(stored.is_some_and(|pod| is_bad(&pod)), gets_in, "{about}");
            assert!(answer.code < 500, "{about}");
        }
    }
}

#[tokio::test]
async fn pod_policies_cannot_be_bypassed_by_any_subresource_list_or_encoding() {
    let world = World::new().await;
    for (namespace, _) in RULES {
        let body = json!({"metadata": {"name": namespace, "labels": {"rule": namespace}}});
        world.post("/api/v1/namespaces", &body).await.expect(201);
        let account = json!({"metadata": {"name": "default"}});
        world.post(&format!("/api/v1/namespaces/{namespace}/serviceaccounts"), &account).await.expect(201);
        // Those that are changed later were there before the rules.
        for about in
            ["image-containers", "image-initcontainers", "debug", "resize", "status", "resize-door", "debug-door"]
        {
            for at in 0..5 {
                let pod = with(&format!("{about}-{at}"), "containers", &container("main", "old", "1"));
                world.post(&format!("/api/v1/namespaces/{namespace}/pods"), &pod).await.expect(201);
            }
        }
    }
    let enforced = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}});
    world.patch("/api/v1/namespaces/standard", "merge-patch", &enforced).await.expect(200);
    let range = json!({"metadata": {"name": "l"}, "spec": {"limits": [{"type": "Container", "max": {"cpu": "2"}}]}});
    world.post("/api/v1/namespaces/limits/limitranges", &range).await.expect(201);
    let only = |namespace: &str| json!({"matchLabels": {"rule": namespace}});
    let resources = ["pods", "pods/ephemeralcontainers", "pods/resize"];
    let group = "/apis/admissionregistration.k8s.io/v1";
    let rule =
        json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE", "UPDATE"], "resources": resources});
    let spec = json!({"validations": [{"expression": POLICY}], "matchConstraints": {"resourceRules": [rule]}});
    let policy = json!({"metadata": {"name": "p"}, "spec": spec});
    world.post(&format!("{group}/validatingadmissionpolicies"), &policy).await.expect(201);
    let matched = json!({"namespaceSelector": only("policy")});
    let binding = json!({"metadata": {"name": "p"},
        "spec": {"policyName": "p", "validationActions": ["Deny"], "matchResources": matched}});
    world.post(&format!("{group}/validatingadmissionpolicybindings"), &binding).await.expect(201);
    let hook = Hook::denying(is_bad).await;
    let rest = json!({"namespaceSelector": only("webhook")});
    world.post(VALIDATING, &configuration("no", &hook.client, &resources, rest)).await.expect(201);

    for (namespace, forbidden) in RULES {
        let pods = format!("/api/v1/namespaces/{namespace}/pods");
        let gets_in = |aim: Aim| !forbidden.contains(&aim);
        for list in ["containers", "initContainers"] {
            let bad = container("bad", "bad", "9");
            let create = |name: &str, _: &Value| creations(&pods, &with(name, list, &bad));
            world.tries(namespace, &format!("new {list}"), gets_in(Create), create).await;
            let image = |name: &str, pod: &Value| {
                let mut all = pod["spec"][list].clone();
                all[0]["image"] = json!("bad");
                changes(&format!("{pods}/{name}"), pod, list, &all)
            };
            world.tries(namespace, &format!("image {list}"), gets_in(Image), image).await;
        }
        let beside = |name: &str, pod: &Value| {
            changes(&format!("{pods}/{name}/ephemeralcontainers"), pod, "ephemeralContainers", &json!([debugger()]))
        };
        world.tries(namespace, "debug", gets_in(Beside), beside).await;
        let more = |name: &str, pod: &Value| {
            let mut all = pod["spec"]["containers"].clone();
            all[0]["resources"] = container("main", "old", "9")["resources"].clone();
            changes(&format!("{pods}/{name}/resize"), pod, "containers", &all)
        };
        world.tries(namespace, "resize", gets_in(Resize), more).await;
        // Debug containers do not come with a new pod, and each door lets only its own part through, whatever the rules.
        let early = |name: &str, _: &Value| creations(&pods, &with(name, "ephemeralContainers", &debugger()));
        world.tries(namespace, "new ephemeral", false, early).await;
        for (about, door) in [("status", "status"), ("resize door", "resize"), ("debug door", "ephemeralcontainers")] {
            let smuggled = |name: &str, pod: &Value| {
                let mut all = pod["spec"]["containers"].clone();
                all[0]["image"] = json!("bad");
                changes(&format!("{pods}/{name}/{door}"), pod, "containers", &all)
            };
            world.tries(namespace, about, false, smuggled).await;
        }
    }
}
