//! The fuzz target for the events of compact watches, as `[previous EndpointSlice, event's object]`.

use network_model::view::Slice;
use network_model::view::compact::{self, Kind};
use serde_json::Value;

pub const EVENTS: &[&[u8]] = &[
    br#"[{"metadata":{"resourceVersion":"1"},"endpoints":[{"addresses":["10.0.0.1"]},{"addresses":["10.0.0.2"]}]},
{"metadata":{"name":"s","resourceVersion":"2"},"compact":{"base":1,"service":"n/s","ports":[{"name":"","protocol":"Tcp","port":80}],
"endpoints":[{"kept":[1,1]},{"new":{"address":"fd00::3","ready":true,"serving":true,"terminating":false,"pod":"n/p"}},{"kept":[0,1]}]}}]"#,
    br#"[{"metadata":{"resourceVersion":"1"},"endpoints":[{"addresses":["10.0.0.1"]},{"addresses":["a.example"]}]},
{"metadata":{"resourceVersion":"2"},"endpoints":[{"addresses":["10.0.0.2"],"conditions":{"ready":false}},{"addresses":["10.0.0.1"]}]}]"#,
    br#"[{},{"compact":{"name":"a","addresses":["192.0.2.1"],"ranges":["10.1.2.0/24"],"zone":null,"ready":true,
"encryption":{"ready":true,"role":"Router","report":null},"probes":{"active":true,"report":{"unreached":["b"]},"fault":"CutOff"}}}]"#,
    br#"[{},{"compact":{"external_ips":["192.0.2.7"],"service":{"namespace":"n","name":"s","addresses":["10.96.0.7"],"headless":false,
"ports":[],"affinity":{"secs":9,"nanos":0},"internal_local":false,"external_local":true,"balancer":[],"sources":["10.0.0.0/8"],"foreign":false}}}]"#,
];

/// An event adds no more endpoints than it names. The compact form of a plain object decodes like that object.
pub fn event(data: &[u8]) {
    let Ok(Value::Array(parts)) = serde_json::from_slice(data) else { return };
    let [previous, object] = parts.as_slice() else { return };
    let known = Slice::read(previous);
    let service = compact::decode_service(object);
    let node = compact::decode_node(object);
    let slice = compact::decode_slice(object, Some(&known));

    if let Some(change) = object.get("compact") {
        let named = change.to_string().matches("\"new\"").count();
        assert!(slice.iter().all(|slice| slice.endpoints.len() <= known.endpoints.len() + named), "{slice:?}");
        return;
    }
    let encoded = |kind, previous| compact::encode(kind, previous, object).expect("the change has an event");
    assert_eq!(compact::decode_service(&encoded(Kind::Service, None)), service);
    assert_eq!(compact::decode_node(&encoded(Kind::Node, None)), node);
    if let Ok(decoded) = compact::decode_slice(&encoded(Kind::Slice, Some(previous)), Some(&known)) {
        assert_eq!(Ok(decoded), slice);
    }
}
