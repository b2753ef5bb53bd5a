# Per-replica DNS names, published before the pods are ready so that the replicas can find each other.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.name" . }}-peers
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/instance: {{ .Release.Name }}
    quorate/part: replica
  ports:
    - name: client
      port: 13333
    - name: peer
      port: 13334
    - name: etcd
      port: 2379
    {{- with int (.Values.milvus).dataCoordPort }}
    - name: datacoord
      port: {{ . }}
    {{- end }}
---
# Any replica, for clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.name" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    quorate/part: replica
spec:
  selector:
    app.kubernetes.io/instance: {{ .Release.Name }}
    quorate/part: replica
  ports:
    - name: client
      port: 13333
    - name: etcd
      port: 2379
    - name: metrics
      port: 9091
