{{- if int .Values.dataNodes.count -}}
{{- $name := include "quorate.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-datanodes
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    quorate/part: datanode
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/instance: {{ .Release.Name }}
    quorate/part: datanode
  ports:
    - name: rows
      port: 21124
    - name: metrics
      port: 21125
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-datanode
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.dataNodes.count }}
  serviceName: {{ $name }}-datanodes
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/instance: {{ .Release.Name }}
      quorate/part: datanode
  template:
    metadata:
      labels:
        {{- include "quorate.labels" . | nindent 8 }}
        quorate/part: datanode
        {{- with include "quorate.storeLabels" . }}
        {{ . }}
        {{- end }}
      {{- with .Values.dataNodes.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      terminationGracePeriodSeconds: 30
      {{- include "quorate.podSpec" . | nindent 6 }}
      {{- with include "quorate.scheduling" .Values.dataNodes | trim }}
      {{- . | nindent 6 }}
      {{- end }}
      containers:
        - name: datanode
          image: {{ include "quorate.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext: {{- include "quorate.containerSecurity" . | nindent 12 }}
          args: [datanode]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: QUORATE_ENDPOINTS
              value: {{ include "quorate.endpoints" . | quote }}
            {{- /* Without roles, the secret may lack a data node's certificate, and every client has full access. */}}
            {{- $holder := include "quorate.access" . | empty | ternary "client" "datanode" }}
            {{- include "quorate.tlsEnv" (list . $holder) | nindent 12 }}
            {{- if include "quorate.access" . }}
            - name: QUORATE_DATANODE_TLS
              value: "true"
            {{- end }}
            - name: QUORATE_DATANODE_LISTEN
              value: 0.0.0.0:21124
            - name: QUORATE_DATANODE_HEALTH_LISTEN
              value: 0.0.0.0:21125
            - name: QUORATE_DATANODE_ADVERTISE
              value: $(POD_NAME).{{ $name }}-datanodes.{{ .Release.Namespace }}.svc:21124
            - name: QUORATE_OBJECT_STORE
              value: {{ include "quorate.objectStore" . | quote }}
            {{- include "quorate.storeEnv" . | trim | nindent 12 }}
            {{- with .Values.dataNodes.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: rows
              containerPort: 21124
            - name: health
              containerPort: 21125
          # It stays live while it waits for the replicas, and resumes automatically when they return.
          startupProbe:
            httpGet:
              path: /healthz
              port: health
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet:
              path: /healthz
              port: health
            periodSeconds: 10
            timeoutSeconds: 5
          # Ready once it is registered, so that an update replaces one data node at a time.
          readinessProbe:
            httpGet:
              path: /readyz
              port: health
            periodSeconds: 5
          resources: {{- toYaml .Values.dataNodes.resources | nindent 12 }}
          volumeMounts:
            - name: certs
              mountPath: /etc/quorate/certs
              readOnly: true
            - name: scratch
              mountPath: /tmp
            {{- if .Values.s3.caSecretName }}
            - name: s3-ca
              mountPath: /etc/quorate/s3-ca
              readOnly: true
            {{- end }}
            {{- if .Values.dataNodes.volume.enabled }}
            - name: objects
              mountPath: {{ include "quorate.objectStore" . }}
            {{- end }}
            {{- with .Values.dataNodes.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- with .Values.dataNodes.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        - name: scratch
          emptyDir: {}
        {{- with .Values.s3.caSecretName }}
        - name: s3-ca
          secret:
            secretName: {{ . }}
        {{- end }}
        {{- include "quorate.certsVolume" (list . .Values.dataNodes (list $holder)) | nindent 8 }}
        {{- if .Values.dataNodes.volume.enabled }}
        - name: objects
          persistentVolumeClaim:
            claimName: {{ $name }}-objects
        {{- end }}
{{- end }}
