# Not in the pod template, where a new count would restart every replica.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.name" . }}-endpoints
  labels: {{- include "quorate.labels" . | nindent 4 }}
data:
  first: {{ include "quorate.firstEndpoints" (list . (min 3 (int .Values.replicas.count))) | quote }}
  members: {{ include "quorate.members" . | quote }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "quorate.name" . }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas.count }}
  serviceName: {{ include "quorate.name" . }}-peers
  # All wait for the cluster to be formed together; a rolling update still goes one by one.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/instance: {{ .Release.Name }}
      quorate/part: replica
  template:
    metadata:
      labels:
        {{- include "quorate.labels" . | nindent 8 }}
        quorate/part: replica
        {{- with include "quorate.storeLabels" . }}
        {{ . }}
        {{- end }}
      {{- with .Values.replicas.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      terminationGracePeriodSeconds: 30
      {{- include "quorate.podSpec" . | nindent 6 }}
      {{- with include "quorate.scheduling" .Values.replicas | trim }}
      {{- . | nindent 6 }}
      {{- end }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/instance: {{ .Release.Name }}
                    quorate/part: replica
      {{- with .Values.replicas.topologySpreadConstraints }}
      {{- $own := dict "matchLabels" (dict "app.kubernetes.io/instance" $.Release.Name "quorate/part" "replica") }}
      topologySpreadConstraints:
        {{- range . }}
        - {{ merge (deepCopy .) (dict "labelSelector" (.labelSelector | default $own)) | toJson }}
        {{- end }}
      {{- end }}
      containers:
        - name: quorate
          image: {{ include "quorate.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext: {{- include "quorate.containerSecurity" . | nindent 12 }}
          {{- with (.Values.replicas.recover).pod }}
          {{- $lost := required "replicas.recover.pod needs replicas.recover.clusterId, from `quorate status`" $.Values.replicas.recover.clusterId }}
          # The recovered cluster has a new ID, so this happens only once.
          command: [/bin/sh, -c]
          args:
            - >-
              if [ "$POD_NAME" = {{ . }} ] && grep -qs {{ $lost }} "$QUORATE_DATADIR/identity.json"; then quorate recover || exit; fi;
              exec quorate server
          {{- else }}
          args: [server]
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: QUORATE_DATADIR
              value: /var/lib/quorate/replica
            {{- if ne (toString .Values.replicas.autoReplace) "false" }}
            - name: QUORATE_CLUSTER_AUTOREPLACE
              value: "true"
            {{- end }}
            # For `kubectl exec`. The command finds the other members through these.
            - name: FIRST_REPLICAS
              valueFrom:
                configMapKeyRef:
                  name: {{ include "quorate.name" . }}-endpoints
                  key: first
            - name: QUORATE_ENDPOINTS
              value: $(POD_NAME).{{ include "quorate.name" . }}-peers:13333,$(FIRST_REPLICAS)
            {{- include "quorate.tlsEnv" (list . "$(POD_NAME)") | nindent 12 }}
            {{- with include "quorate.objectStore" . }}
            - name: QUORATE_OBJECTSTORE_URL
              value: {{ . | quote }}
            {{- end }}
            {{- include "quorate.storeEnv" . | trim | nindent 12 }}
            - name: QUORATE_LISTEN_ETCD
              value: 0.0.0.0:2379
            # The second name works only in this namespace. It is advertised if the certificate lacks the first.
            - name: QUORATE_ADVERTISE_CLIENT
              value: {{ if not (include "quorate.hasOldImage" .) }}$(POD_NAME).{{ include "quorate.peersDomain" . }}:13333,{{ end }}$(POD_NAME).{{ include "quorate.name" . }}-peers:13333
            - name: QUORATE_ADVERTISE_PEER
              value: $(POD_NAME).{{ include "quorate.name" . }}-peers:13334
            # Browsers and proxies connect using the Service's names.
            - name: QUORATE_ACCESS_HOSTS
              value: {{ include "quorate.serviceNames" . | quote }}
            {{- range $section := include "quorate.clientTls" . | empty | ternary (list "PEER") (list "PEER" "CLIENT") }}
            - name: QUORATE_{{ $section }}_TLS_CERT
              value: /etc/quorate/certs/$(POD_NAME).pem
            - name: QUORATE_{{ $section }}_TLS_KEY
              value: /etc/quorate/certs/$(POD_NAME)-key.pem
            - name: QUORATE_{{ $section }}_TLS_CA
              value: /etc/quorate/certs/ca.pem
            {{- end }}
            {{- if include "quorate.access" . }}
            - name: QUORATE_ACCESS_ENABLED
              value: "true"
            # `kubectl exec` uses the replica's certificate, which has full access through the peer port anyway.
            {{- $own := printf "%[1]s-*.%[1]s-peers=operator" (include "quorate.name" .) }}
            - name: QUORATE_ACCESS_CERTIFICATES
              value: {{ list .Values.access.certificates $own (and .Values.tls.generate "replica=operator") | compact | join ", " | quote }}
            {{- end }}
            {{- with include "quorate.milvusEnv" . | trim }}
            {{- . | nindent 12 }}
            {{- end }}
            {{- with (.Values.backup).target }}
            - name: QUORATE_SNAPSHOT_TARGET
              value: {{ . | quote }}
            {{- end }}
            {{- with (.Values.backup).schedule }}
            - name: QUORATE_SNAPSHOT_SCHEDULE
              value: {{ . | quote }}
            {{- end }}
            {{- with (.Values.backup).keep }}
            - name: QUORATE_SNAPSHOT_KEEP
              value: {{ int . | quote }}
            {{- end }}
            {{- if (.Values.backup).keySecretName }}
            - name: QUORATE_SNAPSHOT_ENCRYPTIONKEYFILE
              value: /etc/quorate/backup-key/backup.key
            {{- end }}
            {{- range $name, $value := .Values.replicas.settings }}
            - name: {{ $name }}
              value: {{ $value | quote }}
            {{- end }}
            {{- with .Values.replicas.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: client
              containerPort: 13333
            - name: peer
              containerPort: 13334
            - name: health
              containerPort: 9091
            - name: etcd
              containerPort: 2379
            {{- with int (.Values.milvus).dataCoordPort }}
            - name: datacoord
              containerPort: {{ . }}
            {{- end }}
          # A replica loads all its state before it responds, which can take long.
          startupProbe:
            httpGet:
              path: /healthz
              port: health
            periodSeconds: 5
            failureThreshold: 360
          livenessProbe:
            httpGet:
              path: /healthz
              port: health
            periodSeconds: 10
            timeoutSeconds: 5
          # Clients are routed only to replicas that have caught up; peers connect by pod name.
          readinessProbe:
            httpGet:
              path: /readyz
              port: health
            periodSeconds: 2
          resources: {{- toYaml .Values.replicas.resources | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /var/lib/quorate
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
            {{- if (.Values.backup).keySecretName }}
            - name: backup-key
              mountPath: /etc/quorate/backup-key
              readOnly: true
            {{- end }}
            {{- if .Values.dataNodes.volume.enabled }}
            - name: objects
              mountPath: {{ include "quorate.objectStore" . }}
            {{- end }}
            {{- with .Values.replicas.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- with .Values.replicas.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        - name: scratch
          emptyDir: {}
        {{- with .Values.s3.caSecretName }}
        - name: s3-ca
          secret:
            secretName: {{ . }}
        {{- end }}
        {{- with (.Values.backup).keySecretName }}
        - name: backup-key
          secret:
            secretName: {{ . }}
            defaultMode: 0440
        {{- end }}
        {{- if .Values.dataNodes.volume.enabled }}
        - name: objects
          persistentVolumeClaim:
            claimName: {{ include "quorate.name" . }}-objects
        {{- end }}
        {{- /* The pods share this template, which must not change when they are scaled. */}}
        {{- $pods := list }}
        {{- range until (int (max 9 .Values.replicas.count)) }}
        {{- $pods = append $pods (printf "%s-%d" (include "quorate.name" $) .) }}
        {{- end }}
        {{- include "quorate.certsVolume" (list . .Values.replicas $pods) | nindent 8 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.replicas.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.replicas.storage.size }}
---
# Voluntary disruptions may take down only one replica at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "quorate.name" . }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/instance: {{ .Release.Name }}
      quorate/part: replica
