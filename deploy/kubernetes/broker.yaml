# Three servers, each with a NameServer and a node of a Raft group. `skylark config init` writes their settings, which
# the Secret `skylark-server` holds. See docs/operate/deploy.md.
apiVersion: v1
kind: Service
metadata:
  name: broker
spec:
  clusterIP: None
  # A node becomes ready only after it has reached its peers, so their names must resolve before that.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: skylark, app.kubernetes.io/component: broker}
  ports:
    - {name: namesrv, port: 9876}
    - {name: broker, port: 10911}
---
# The one address for clients outside Kubernetes.
apiVersion: v1
kind: Service
metadata:
  name: front-door
spec:
  type: LoadBalancer
  # Keep the clients' addresses, for limits and ACL policies.
  externalTrafficPolicy: Local
  selector: {app.kubernetes.io/name: skylark, app.kubernetes.io/component: broker}
  ports:
    - {name: front-door, port: 8443}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: broker
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: skylark, app.kubernetes.io/component: broker}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: broker
spec:
  serviceName: broker
  # Changing this number does not change the group's membership. See "Changing membership" in docs/operate/clusters.md.
  replicas: 3
  # The group's first start needs all nodes, so no pod may wait for another to become ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: skylark, app.kubernetes.io/component: broker}
  template:
    metadata:
      labels: {app.kubernetes.io/name: skylark, app.kubernetes.io/component: broker}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The preStop hook takes 30 s, and a graceful shutdown at most another 30 s.
      terminationGracePeriodSeconds: 70
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # The default policy would make the stored passwords group-readable on every start.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          # Otherwise, a control plane node counts as empty, and each worker takes only one pod.
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {app.kubernetes.io/name: skylark, app.kubernetes.io/component: broker}
      containers:
        - name: broker
          image: skylark
          args:
            - up
            - --config=/etc/skylark/broker.conf
            - --dir=/data
            - --advertise=$(POD_NAME).broker.$(NAMESPACE).svc
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # Replace the host with the DNS name of the Service `front-door`.
            - name: SKYLARK_FRONT_DOOR
              value: mq.example.org:8443
            # This overrides `skylark-admin`, which has the file's path on the computer that created it.
            - name: SKYLARK_TLS_CLIENT_TRUST_CERT_PATH
              value: /etc/skylark/ca.pem
          # The credentials for `kubectl exec broker-0 -- skylark ...`.
          envFrom:
            - secretRef: {name: skylark-admin}
          ports:
            - {name: broker, containerPort: 10911}
            - {name: namesrv, containerPort: 9876}
            - {name: front-door, containerPort: 8443}
            - {name: grpc, containerPort: 8081}
            - {name: vip, containerPort: 10909}
            - {name: raft, containerPort: 10912}
          # A broker responds only after it has recovered its log. With an empty volume, it first waits for its peers.
          # This allows 30 minutes.
          startupProbe:
            httpGet: {scheme: HTTPS, port: broker, path: /livez}
            periodSeconds: 2
            failureThreshold: 900
          livenessProbe:
            httpGet: {scheme: HTTPS, port: broker, path: /livez}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            # The front door works without NameServers, so losing them must not remove the pod from its Service.
            httpGet: {scheme: HTTPS, port: broker, path: "/readyz?registered=once"}
            # Give clients and DNS caches 30 s to learn a pod's new role and IP address before the next pod is replaced.
            # Kubernetes before 1.34 ignores minReadySeconds for parallel pods.
            initialDelaySeconds: 35
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # The load balancer sends new connections to this pod's node until its own health check fails.
            preStop:
              exec: {command: [sleep, "30"]}
          resources:
            requests: {cpu: 500m, memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /etc/skylark, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: skylark-server}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 50Gi}
