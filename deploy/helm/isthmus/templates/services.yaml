apiVersion: v1
kind: Service
metadata:
  name: {{ include "isthmus.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "isthmus.labels" . | nindent 4 }}
  annotations: {{- toYaml .Values.service.annotations | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.externalTrafficPolicy }}
  {{- if eq $.Values.service.type "ClusterIP" }}
  {{- fail "service.externalTrafficPolicy needs service.type NodePort or LoadBalancer" }}
  {{- end }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  selector: {{- include "isthmus.selector" . | nindent 4 }}
  {{- $ports := include "isthmus.ports" . | fromYaml }}
  ports: {{- include "isthmus.servicePorts" (.Values.service.ports | default $ports) | trim | nindent 4 }}
{{- if .Values.service.ports }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "isthmus.internalService" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "isthmus.labels" . | nindent 4 }}
spec:
  selector: {{- include "isthmus.selector" . | nindent 4 }}
  ports: {{- include "isthmus.servicePorts" $ports | trim | nindent 4 }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "isthmus.name" . }}-headless
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "isthmus.labels" . | nindent 4 }}
    app.kubernetes.io/component: headless
spec:
  clusterIP: None
  # No node is ready until the nodes have found each other.
  publishNotReadyAddresses: true
  selector: {{- include "isthmus.selector" . | nindent 4 }}
  ports:
    - name: cluster
      port: 7001
      targetPort: cluster
    - name: http
      port: 15672
      targetPort: http
