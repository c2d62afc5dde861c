# The default audit policy. To use your own, set `audit.policyFile` in master.yaml.
# The format is the same as in Kubernetes: the first matching rule applies, and requests that match no rule are not logged.
# Bodies of Secrets, ConfigMaps, token requests and token reviews are never logged, regardless of the rules.
apiVersion: audit.k8s.io/v1
kind: Policy

# Log one event per request, on completion. Remove RequestReceived here to also log one before the request is processed.
omitStages: [RequestReceived, ResponseStarted]

rules:
  # Probes, discovery, and the cluster's own heartbeats, usage reports, checks of cached objects, and questions about images and maintenance.
  - level: None
    nonResourceURLs: ["/healthz*", "/livez*", "/readyz*", "/version*", "/metrics", "/openapi/*", "/api*", "/barque/v1/heartbeat", "/barque/v1/status", "/barque/v1/usage", "/barque/v1/config-check", "/barque/v1/images/resolve", "/barque/v1/images/report", "/barque/v1/maintenance", "/barque/v1/maintenance/machine"]

  # Events and leases.
  - level: None
    resources:
      - {group: "", resources: [events]}
      - {group: events.k8s.io, resources: [events]}
      - {group: coordination.k8s.io, resources: [leases]}

  # Routine requests of agents for their own node and pods.
  - level: None
    userGroups: ["system:nodes"]
    resources: [{group: "", resources: [nodes, nodes/status, pods, pods/status]}]

  # Everything else is logged without bodies. The level Request adds the request body, RequestResponse also the response body.
  - level: Metadata
