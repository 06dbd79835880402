# Three Isochrone nodes for Kubernetes 1.30 or later. docs/guides/deployment.md says how to create the two secrets
# and the image.
apiVersion: v1
kind: Service
metadata:
  name: isochrone
spec:
  selector: {app.kubernetes.io/name: isochrone}
  ports:
    - {name: sql, port: 5433}
    - {name: http, port: 8433}
    - {name: kafka, port: 9092}
    - {name: etcd, port: 2379}
---
# Gives each node a name. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: isochrone-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: isochrone}
  ports:
    - {name: cluster, port: 7433}
    - {name: http, port: 8433}
    - {name: kafka, port: 9092}
    - {name: etcd, port: 2379}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: isochrone
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: isochrone}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: isochrone
spec:
  serviceName: isochrone-nodes
  replicas: 3
  # No node is ready without a majority, so they must start together.
  podManagementPolicy: Parallel
  # Time for a restarted node to catch up before an update stops the next one.
  minReadySeconds: 30
  selector:
    matchLabels: {app.kubernetes.io/name: isochrone}
  template:
    metadata:
      labels: {app.kubernetes.io/name: isochrone}
    spec:
      automountServiceAccountToken: false
      # They would be variables that begin with ISOCHRONE_.
      enableServiceLinks: false
      # SIGTERM drains the node: 10 s for transactions, then 5 s to hand over leaderships, then a flush.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: isochrone}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: isochrone}
      containers:
        - name: isochrone
          image: isochrone:0.4.0
          args: [start]
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            # Kubernetes copies this label from the pod's machine since 1.35. Without it, a node has no zone.
            - name: ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            - {name: ISOCHRONE_LOCALITY, value: "zone=$(ZONE)"}
            # A mesh's sidecar and "kubectl port-forward" connect from the loopback address.
            - {name: ISOCHRONE_NO_TRUST, value: "true"}
            # Tools that run in the pod log in with the node's certificate.
            - {name: ISOCHRONE_CERTS, value: /data/node/certs}
            - {name: ISOCHRONE_DATA, value: /data/node}
            - {name: ISOCHRONE_SQL, value: "0.0.0.0:5433"}
            - {name: ISOCHRONE_HTTP, value: "0.0.0.0:8433"}
            - {name: ISOCHRONE_CLUSTER, value: "0.0.0.0:7433"}
            - {name: ISOCHRONE_ADVERTISE, value: "$(POD).isochrone-nodes:7433"}
            - {name: ISOCHRONE_KAFKA, value: "0.0.0.0:9092"}
            - {name: ISOCHRONE_ETCD, value: "0.0.0.0:2379"}
            # Clients go on to a particular node, and may be in another namespace.
            - {name: ISOCHRONE_ADVERTISE_KAFKA, value: "$(POD).isochrone-nodes.$(NAMESPACE).svc:9092"}
            - {name: ISOCHRONE_ADVERTISE_ETCD, value: "$(POD).isochrone-nodes.$(NAMESPACE).svc:2379"}
            - name: ISOCHRONE_JOIN
              value: isochrone-0.isochrone-nodes:7433,isochrone-1.isochrone-nodes:7433,isochrone-2.isochrone-nodes:7433
            - {name: ISOCHRONE_INIT, value: "true"}
            - {name: ISOCHRONE_CERTS_FROM, value: /authority}
            - {name: ISOCHRONE_TLS_NAME, value: "isochrone,isochrone.$(NAMESPACE),isochrone.$(NAMESPACE).svc"}
            - {name: ISOCHRONE_INITIAL_PASSWORD_FILE, value: /root-password/password}
          ports:
            - {name: sql, containerPort: 5433}
            - {name: http, containerPort: 8433}
            - {name: cluster, containerPort: 7433}
            - {name: kafka, containerPort: 9092}
            - {name: etcd, containerPort: 2379}
          readinessProbe:
            httpGet: {path: /health/ready, port: http}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 2
          livenessProbe:
            httpGet: {path: /health/live, port: http}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          lifecycle:
            # The service stops sending new clients meanwhile.
            preStop:
              sleep: {seconds: 5}
          resources:
            requests: {cpu: "2", memory: 4Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: authority, mountPath: /authority, readOnly: true}
            - {name: root-password, mountPath: /root-password, readOnly: true}
      volumes:
        - name: authority
          secret: {secretName: isochrone-authority, defaultMode: 0440}
        - name: root-password
          secret: {secretName: isochrone-root, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 50Gi}
