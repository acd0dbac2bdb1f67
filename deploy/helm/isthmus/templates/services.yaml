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
  selector: {{- include "isthmus.selector" . | nindent 4 }}
  ports:
    {{- range $name, $port := include "isthmus.ports" . | fromYaml }}
    - name: {{ $name }}
      port: {{ $port }}
      targetPort: {{ $name }}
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
