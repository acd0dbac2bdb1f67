{{- $workers := .Values.sqlWorkers }}
{{- if $workers.replicas }}
{{- if not (or $workers.url .Values.listeners.plaintext) }}
{{- fail "sqlWorkers.url must be set if listeners.plaintext is false" }}
{{- end }}
{{- $secret := required "sqlWorkers.replicas needs sqlWorkers.existingSecret" $workers.existingSecret }}
{{- /* Another name than the nodes', so that the Services and the disruption budget leave these pods out. */}}
{{- $selector := dict "app.kubernetes.io/name" "isthmus-sql" "app.kubernetes.io/instance" (include "isthmus.instance" .) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "isthmus.name" . }}-sql
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "isthmus.labels" . | nindent 4 }}
spec:
  replicas: {{ $workers.replicas }}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- toYaml $selector | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      imagePullSecrets: {{- toYaml .Values.image.pullSecrets | nindent 8 }}
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      containers:
        - name: isthmus-sql
          image: {{ include "isthmus.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/bin/isthmus-sql]
          args:
            - {{ printf "--url=%s" ($workers.url | default (printf "http://%s:15672" (include "isthmus.internalService" .))) | quote }}
            - --password-file=/etc/isthmus/sql-worker/password
            - --max-queries={{ $workers.maxQueries }}
            {{- range $workers.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: ISTHMUS_SQL_USER
              valueFrom:
                secretKeyRef: {name: {{ $secret | quote }}, key: username}
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          resources: {{- toYaml $workers.resources | nindent 12 }}
          volumeMounts:
            - {name: login, mountPath: /etc/isthmus/sql-worker, readOnly: true}
      volumes:
        - name: login
          secret:
            secretName: {{ $secret | quote }}
            defaultMode: 288 # 0440
{{- end }}
