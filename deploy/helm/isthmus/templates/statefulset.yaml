{{- $name := include "isthmus.name" . }}
{{- $address := .Values.listeners.address }}
{{- $definitions := include "isthmus.definitionsSecret" . }}
{{- $ports := merge (dict "http" 15672) (include "isthmus.ports" . | fromYaml) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "isthmus.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "isthmus.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-headless
  # A new cluster forms only when all its nodes run. Updates still restart one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels: {{- include "isthmus.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "isthmus.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        checksum/config: {{ .Values.config | sha256sum | quote }}
        {{- with (.Values.definitions).json }}
        checksum/definitions: {{ sha256sum . | quote }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "isthmus.serviceAccount" . }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if .Values.affinity }}
      affinity: {{- toYaml .Values.affinity | nindent 8 }}
      {{- else if eq .Values.antiAffinity "hard" }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "isthmus.selector" . | nindent 18 }}
      {{- else if eq .Values.antiAffinity "soft" }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "isthmus.selector" . | nindent 20 }}
      {{- end }}
      containers:
        - name: isthmus
          image: {{ include "isthmus.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [serve]
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          env:
            - name: ISTHMUS_CONFIG
              value: /etc/isthmus/config/isthmus.toml
            # A subdirectory, which the broker can make private. The volume's root belongs to root.
            - name: ISTHMUS__DATA_DIR
              value: /var/lib/isthmus/data
            {{- range $listener, $port := $ports }}
            - name: ISTHMUS__LISTENERS__{{ upper $listener }}
              value: "{{ $address }}:{{ $port }}"
            {{- end }}
            {{- if not .Values.listeners.plaintext }}
            {{- range list "AMQP" "MQTT" "STOMP" "STREAM" "ANY" "AWS" }}
            - name: ISTHMUS__LISTENERS__{{ . }}
              value: "off"
            {{- end }}
            {{- end }}
            {{- if .Values.tls.existingSecret }}
            - name: ISTHMUS__TLS__CERTIFICATE
              value: /etc/isthmus/tls/tls.crt
            - name: ISTHMUS__TLS__KEY
              value: /etc/isthmus/tls/tls.key
            {{- end }}
            {{- if .Values.encryption.existingSecret }}
            - name: ISTHMUS__ENCRYPTION__KEY_FILE
              value: /etc/isthmus/encryption/master.key
            {{- end }}
            {{- if $definitions }}
            - name: ISTHMUS__DEFINITIONS__FILE
              value: /etc/isthmus/definitions/definitions.json
            {{- end }}
            {{- if .Values.sqlWorkers.replicas }}
            - name: ISTHMUS__SQL__LOCAL_WORKER
              value: "false"
            {{- end }}
            # The node finds its number by the pod's name.
            - name: ISTHMUS__CLUSTER__NODE
              value: auto
            - name: ISTHMUS__CLUSTER__NODES
              value: {{ include "isthmus.nodes" . | quote }}
            - name: ISTHMUS__CLUSTER__LISTEN
              value: "{{ $address }}:7001"
            - name: ISTHMUS__CLUSTER__TOKEN_FILE
              value: /etc/isthmus/cluster-token/token
            - name: ISTHMUS__CLUSTER__CA
              value: /etc/isthmus/cluster-tls/ca.crt
            - name: ISTHMUS__CLUSTER__CERTIFICATE
              value: /etc/isthmus/cluster-tls/tls.crt
            - name: ISTHMUS__CLUSTER__KEY
              value: /etc/isthmus/cluster-tls/tls.key
            - name: ISTHMUS_DEFAULT_USER_FILE
              value: /etc/isthmus/default-user/username
            - name: ISTHMUS_DEFAULT_PASS_FILE
              value: /etc/isthmus/default-user/password
            {{- if .Values.defaultUser.accessKey }}
            - name: ISTHMUS_DEFAULT_ACCESS_KEY_ID_FILE
              value: /etc/isthmus/default-user/access-key-id
            - name: ISTHMUS_DEFAULT_SECRET_ACCESS_KEY_FILE
              value: /etc/isthmus/default-user/secret-access-key
            {{- end }}
            {{- with .Values.defaultUser.vhost }}
            - name: ISTHMUS_DEFAULT_VHOST
              value: {{ quote . }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: cluster
              containerPort: 7001
            {{- range $listener, $port := $ports }}
            - name: {{ $listener }}
              containerPort: {{ $port }}
            {{- end }}
          # A node is live while it recovers its data or has no leader. A restart would not help.
          startupProbe:
            httpGet: {path: /health/live, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /health/live, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # A node is ready once it has caught up, so a rollout keeps a working majority.
          readinessProbe:
            httpGet: {path: /health/ready, port: http}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 3
          lifecycle:
            preStop:
              # New connections still arrive until the Service has dropped the pod.
              exec:
                command: [sleep, "5"]
          volumeMounts:
            - {name: data, mountPath: /var/lib/isthmus}
            - {name: backups, mountPath: /var/backups/isthmus}
            - {name: config, mountPath: /etc/isthmus/config, readOnly: true}
            - {name: default-user, mountPath: /etc/isthmus/default-user, readOnly: true}
            - {name: cluster-token, mountPath: /etc/isthmus/cluster-token, readOnly: true}
            - {name: cluster-tls, mountPath: /etc/isthmus/cluster-tls, readOnly: true}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/isthmus/tls, readOnly: true}
            {{- end }}
            {{- if .Values.encryption.existingSecret }}
            - {name: encryption, mountPath: /etc/isthmus/encryption, readOnly: true}
            {{- end }}
            {{- if $definitions }}
            - {name: definitions, mountPath: /etc/isthmus/definitions, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
        - name: backups
          {{- .Values.backupVolume | default (dict "emptyDir" dict) | toYaml | nindent 10 }}
        {{- $secrets := dict "tls" .Values.tls.existingSecret "encryption" .Values.encryption.existingSecret }}
        {{- $_ := set $secrets "default-user" (include "isthmus.defaultUserSecret" .) }}
        {{- $_ := set $secrets "cluster-token" (include "isthmus.tokenSecret" .) }}
        {{- $_ := set $secrets "cluster-tls" (include "isthmus.clusterTlsSecret" .) }}
        {{- $_ := set $secrets "definitions" $definitions }}
        {{- range $volume, $secret := $secrets }}
        {{- if $secret }}
        - name: {{ $volume }}
          secret:
            secretName: {{ $secret }}
            defaultMode: 288 # 0440
        {{- end }}
        {{- end }}
        {{- if not .Values.persistence.enabled }}
        - name: data
          emptyDir: {}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
  {{- end }}
