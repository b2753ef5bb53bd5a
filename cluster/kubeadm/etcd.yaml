# Quorate as the local etcd of one kubeadm control plane node. README.md says how to fill in the placeholders.
apiVersion: v1
kind: Pod
metadata:
  # kubeadm finds its etcd by this name, these labels and this annotation.
  name: etcd
  namespace: kube-system
  labels: {component: etcd, tier: control-plane}
  annotations:
    kubeadm.kubernetes.io/etcd.advertise-client-urls: https://NODE_ADDRESS:2379
spec:
  hostNetwork: true
  priorityClassName: system-node-critical
  # Admission, which derives this from the class, does not see a static pod.
  priority: 2000001000
  containers:
    - name: etcd
      image: QUORATE_IMAGE
      command:
        - etcd
        - --name=NODE_NAME
        - --data-dir=/var/lib/quorate
        - --watch-progress-notify-interval=5s
        # The API server connects on loopback.
        - --listen-client-urls=https://127.0.0.1:2379,https://NODE_ADDRESS:2379
        - --advertise-client-urls=https://NODE_ADDRESS:2379
        - --client-cert-auth
        - --trusted-ca-file=/certs/ca.crt
        - --cert-file=/certs/server.crt
        - --key-file=/certs/server.key
        - --listen-peer-urls=https://NODE_ADDRESS:2380
        - --initial-cluster=NODE_NAME=https://NODE_ADDRESS:2380
        - --peer-trusted-ca-file=/certs/ca.crt
        - --peer-cert-file=/certs/peer.crt
        - --peer-key-file=/certs/peer.key
        - --listen-metrics-urls=http://127.0.0.1:2381
      # Liveness does not depend on a quorum, which a restart cannot bring back.
      startupProbe:
        httpGet: {host: 127.0.0.1, port: 2381, path: /livez}
        periodSeconds: 2
        timeoutSeconds: 10
        failureThreshold: 150
      livenessProbe:
        httpGet: {host: 127.0.0.1, port: 2381, path: /livez}
        timeoutSeconds: 10
        failureThreshold: 6
      readinessProbe:
        httpGet: {host: 127.0.0.1, port: 2381, path: /readyz}
        periodSeconds: 2
        timeoutSeconds: 10
      resources:
        requests: {cpu: 100m, memory: 256Mi}
      # It runs as root, because only root can read kubeadm's keys.
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
        seccompProfile: {type: RuntimeDefault}
      volumeMounts:
        - {name: etcd-data, mountPath: /var/lib/quorate}
        - {name: certs, mountPath: /certs, readOnly: true}
  volumes:
    # Not /var/lib/etcd, so that etcd's data stays there for an import or a rollback. `kubeadm reset` empties the
    # volume of this name.
    - name: etcd-data
      hostPath: {path: /var/lib/quorate-etcd, type: DirectoryOrCreate}
    - name: certs
      hostPath: {path: /etc/kubernetes/pki/etcd, type: Directory}
