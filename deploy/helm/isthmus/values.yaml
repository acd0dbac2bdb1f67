# See docs/guides/kubernetes.md.

# For the `condition` of a parent chart.
enabled: true
# Objects are named RELEASE-isthmus. These replace "isthmus" or the whole name, at installation only.
nameOverride: ""
fullnameOverride: ""

image:
  # No image is published. Build the Dockerfile, and push it to a registry of your own.
  repository: isthmus
  # The chart's appVersion if empty.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# 1, 3, 5 or 7. Three nodes survive one failure, and five survive two.
replicas: 3

# The administrator that a new cluster starts with. Later changes of these values have no effect.
defaultUser:
  username: admin
  # Generated if empty.
  password: ""
  # A virtual host to create beside "/".
  vhost: ""
  # Whether the user gets an access key for AWS clients.
  accessKey: true
  # A Secret to use instead, with the keys username and password, and with access-key-id and
  # secret-access-key if accessKey is true.
  existingSecret: ""

cluster:
  # A Secret with the key token; generated if empty. The token also encrypts access keys.
  existingTokenSecret: ""
  # A Secret with ca.crt, tls.crt and tls.key for connections between nodes; generated if empty.
  existingTlsSecret: ""
  domain: cluster.local

tls:
  # A Secret with tls.crt and tls.key. It opens the TLS listeners.
  existingSecret: ""

encryption:
  # A Secret with the key master.key. It enables encryption at rest; see docs/guides/encryption.md.
  existingSecret: ""

listeners:
  # false closes the plain-text listeners. Port 15672 stays open for probes and metrics, but leaves
  # the client Service.
  plaintext: true
  # "[::]" for IPv6.
  address: 0.0.0.0

# The configuration file; config/isthmus.toml explains every key. It overrides the image's defaults
# (config/container.toml) key by key. The chart sets the data directory, the listeners and the
# cluster's members in the environment, which takes precedence.
config: ""

# Users, queues and policies to import at the first start, and after each change.
definitions:
  # The text of a definitions file, which the chart stores in a Secret. A change restarts the pods.
  json: ""
  # A Secret to use instead, with the key definitions.json. Restart the pods after a change.
  existingSecret: ""

service:
  type: ClusterIP
  # The listeners to publish and their ports, such as { mqtts: 8883, anys: 443 }; all if empty. If
  # set, the ClusterIP Service NAME-internal has all ports.
  ports: {}
  # "Local" keeps the clients' addresses; for the types NodePort and LoadBalancer.
  externalTrafficPolicy: ""
  # The client networks that a LoadBalancer accepts; all if empty.
  loadBalancerSourceRanges: []
  annotations: {}

persistence:
  # With false, a node loses its data when its pod is deleted. For tests only.
  enabled: true
  # To raise it later, see "Expanding volumes" in the guide.
  size: 8Gi
  # The default class if empty.
  storageClass: ""

# The volume at /var/backups/isthmus, such as { persistentVolumeClaim: { claimName: backups } }. An
# emptyDir if empty.
backupVolume: {}

resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    memory: 1Gi

# "hard" needs a Kubernetes node for each replica, "soft" prefers that, and "none" sets no rule.
antiAffinity: soft
# Replaces the rule of antiAffinity.
affinity: {}
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
priorityClassName: ""
# More than shutdown.drain_s.
terminationGracePeriodSeconds: 60
# How long a restarted node must stay ready before a rolling update restarts the next.
minReadySeconds: 10

podDisruptionBudget:
  enabled: true

# Workers for SQL queries in pods of their own. With 0, the leader runs queries in its own pod.
sqlWorkers:
  replicas: 0
  # A Secret with the keys username and password of a user with the tag sql-worker. It is mounted at
  # /etc/isthmus/sql-worker.
  existingSecret: ""
  # The management API. If empty, the Service's plain-text port.
  url: ""
  # Queries for each worker. Together they can use this many times their memory limit.
  maxQueries: 7
  # Such as --ca-file=/etc/isthmus/sql-worker/ca.crt.
  extraArgs: []
  resources:
    requests:
      cpu: 500m
      memory: 2Gi
    limits:
      memory: 2Gi

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}

serviceAccount:
  # With false, the pods use an existing account.
  create: true
  # By default the release's name, or "default" if none is created.
  name: ""
  # For example the IAM role that bridges to AWS use.
  annotations: {}

# Any user ID works. Where the platform assigns them, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

podAnnotations: {}
podLabels: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
