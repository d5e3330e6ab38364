# Two NameServers. Their volumes hold the users and ACL policies. See docs/operate/deploy.md.
apiVersion: v1
kind: Service
metadata:
  name: namesrv
spec:
  clusterIP: None
  # Brokers can register as soon as a NameServer listens.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: skylark, app.kubernetes.io/component: namesrv}
  ports:
    - {name: namesrv, port: 9876}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: namesrv
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: skylark, app.kubernetes.io/component: namesrv}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: namesrv
spec:
  serviceName: namesrv
  # NAMESRV_ADDR in broker.yaml lists the replicas.
  replicas: 2
  # A NameServer is ready once the brokers have registered with it, so an update never leaves both without routes.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: skylark, app.kubernetes.io/component: namesrv}
  template:
    metadata:
      labels: {app.kubernetes.io/name: skylark, app.kubernetes.io/component: namesrv}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # A graceful shutdown takes at most 30 s.
      terminationGracePeriodSeconds: 40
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
            matchLabels: {app.kubernetes.io/name: skylark, app.kubernetes.io/component: namesrv}
      containers:
        - name: namesrv
          image: skylark
          args:
            - namesrv
            - --config=/etc/skylark/security.conf
            - --dir=/data
            - --listen=0.0.0.0:9876
            # Accept HTTP requests for the pod's host name, such as Prometheus's.
            - --origin=https://$(POD_NAME).namesrv.$(NAMESPACE).svc:9876
            # Pass the calls of gRPC clients to the brokers over TLS.
            - --relay-tls
            - --relay-tls-ca=/etc/skylark/ca.pem
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          ports:
            - {name: namesrv, containerPort: 9876}
          startupProbe:
            httpGet: {scheme: HTTPS, port: namesrv, path: /livez}
            periodSeconds: 2
            failureThreshold: 30
          livenessProbe:
            httpGet: {scheme: HTTPS, port: namesrv, path: /livez}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {scheme: HTTPS, port: namesrv, path: /readyz}
            # The brokers' DNS caches can hold the pod's previous IP address for 30 s.
            initialDelaySeconds: 35
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: {cpu: 50m, memory: 64Mi}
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
          requests: {storage: 1Gi}
