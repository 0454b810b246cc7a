# README.md explains the chart, and values.schema.json has the types.

image:
  repository: strandline
  # Empty: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# 22 characters of URL-safe Base64. Empty: derived from the namespace and the release's name.
clusterId: ""
clusterDomain: cluster.local

store:
  # s3://bucket/prefix, gs://… or az://…; empty disables tiered storage.
  url: ""
  endpoint: ""
  region: ""
  # A Secret with access-key-id and secret-access-key, not for gs://. Empty: the pod's workload identity.
  existingSecret: ""

security:
  # TLS, SASL and ACLs on every listener.
  enabled: true
  # A Secret with authority, ca.crt, admin-password, metrics-user and metrics-password.
  existingSecret: ""

# Properties of all nodes. They override the chart's defaults, such as a local retention of one day with a store.
config: {}

broker:
  # A lower number is refused until the highest brokers are decommissioned.
  replicas: 3
  storage:
    size: 100Gi
    # Empty: the default class.
    className: ""
  resources:
    requests: {cpu: "1", memory: 2Gi}
    limits: {memory: 4Gi}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

controller:
  # An upgrade that would remove a voter is refused.
  replicas: 3
  storage:
    size: 10Gi
    className: ""
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 1Gi}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

rollout:
  # A deleted pod serves on until the cluster can do without it, for so long at most.
  waitSeconds: 3600
  # Upgrade although a pod is not ready, pods share a node, the security or the store changes, or controllers leave.
  # Set it for one upgrade only.
  force: false

restore:
  # A new name restores the cluster from the store at the installation. Keep it afterwards: the cluster's id and directories follow from it.
  name: ""
  # Options of `strandline tier restore`, such as [--point, "42"].
  arguments: []

# With DoNotSchedule, a pod stays pending rather than make the spread uneven. Controllers then need a node each, or three
# zones, and brokers need three nodes.
spread:
  zones: ScheduleAnyway
  nodes: DoNotSchedule

# One Service for each broker, for clients outside the Kubernetes cluster.
external:
  enabled: false
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # Each broker advertises POD.DOMAIN, and its Service asks external-dns for that name.
  domain: ""
  # Or one host for each broker. With NodePort and neither of the two: the node's address.
  hosts: []
  # With NodePort, broker N has this port plus N.
  firstNodePort: 31090
  annotations: {}
  # A Secret with tls.crt and tls.key, such as cert-manager's. Empty: the cluster's own CA.
  tlsSecret: ""

# The schema registry, on port 8081 of each broker.
registry:
  enabled: false

# For workload identity, such as eks.amazonaws.com/role-arn or iam.gke.io/gcp-service-account.
serviceAccount:
  create: true
  name: ""
  annotations: {}

podLabels: {}
podAnnotations: {}
extraEnv: []
# For all pods, such as a truststore that `config` names.
extraVolumes: []
extraVolumeMounts: []

# Each field replaces the chart's: runAsNonRoot, 1000 for runAsUser, runAsGroup and fsGroup, and the runtime's seccomp profile.
# The value `auto` leaves a field out, so that OpenShift can choose the ids.
podSecurityContext: {}
# The chart's fields are a read-only root file system, no privilege escalation, and no capabilities.
containerSecurityContext: {}

serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
  # Adds the labels by which Strimzi's dashboards select a cluster and its pods.
  strimziLabels: false
