{{- if eq (toString (.Values.milvus).sidecar) "node" }}
# One sidecar on each node, because Milvus's chart cannot add a container to its pods.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ include "quorate.name" . }}-sidecar
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/instance: {{ .Release.Name }}
      quorate/part: sidecar
  # The new pod serves before the old one stops.
  updateStrategy:
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  template:
    metadata:
      labels:
        {{- include "quorate.labels" . | nindent 8 }}
        quorate/part: sidecar
      {{- with (.Values.sidecars).podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "quorate.podSpec" . | nindent 6 }}
      {{- with include "quorate.scheduling" (.Values.sidecars | default dict) | trim }}
      {{- . | nindent 6 }}
      {{- end }}
      # Milvus cannot run on a node without it.
      tolerations:
        - operator: Exists
      containers:
        - name: sidecar
          image: {{ include "quorate.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext: {{- include "quorate.containerSecurity" . | nindent 12 }}
          args: [sidecar, "--etcd-listen=0.0.0.0:2379", "--datacoord-listen=0.0.0.0:13335", "--health-listen=0.0.0.0:13339"]
          env:
            - name: QUORATE_ENDPOINTS
              value: {{ include "quorate.endpoints" . | replace ":13333" ":2379" | quote }}
          ports:
            - name: etcd
              containerPort: 2379
            - name: datacoord
              containerPort: 13335
            - name: health
              containerPort: 13339
          # No readiness probe: without a quorum, clients wait in the sidecar and resume sooner than after a rejection.
          startupProbe:
            httpGet:
              path: /readyz
              port: health
            periodSeconds: 1
            failureThreshold: 1800
          livenessProbe:
            httpGet:
              path: /healthz
              port: health
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 50m
              memory: 32Mi
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.name" . }}-sidecar
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  # A sidecar on another node could be lost like a replica.
  internalTrafficPolicy: Local
  selector:
    app.kubernetes.io/instance: {{ .Release.Name }}
    quorate/part: sidecar
  ports:
    - name: etcd
      port: 2379
    - name: datacoord
      port: 13335
{{- end }}
