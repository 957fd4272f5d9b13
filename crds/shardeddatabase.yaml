# Generated from the types in crds/src by `quartet-operator crds`: edit those.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: shardeddatabases.quartet.dev
spec:
  group: quartet.dev
  names:
    categories:
    - quartet
    kind: ShardedDatabase
    plural: shardeddatabases
    shortNames:
    - sharded
    singular: shardeddatabase
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: READY
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: REASON
      type: string
    - jsonPath: .status.memberSummary
      name: MEMBERS
      type: string
    - description: Shards that have a primary, of all.
      jsonPath: .status.primaries
      name: PRIMARIES
      type: string
    - jsonPath: .status.version
      name: VERSION
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: AGE
      type: date
    - jsonPath: .status.move.summary
      name: MOVE
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].message
      name: MESSAGE
      priority: 1
      type: string
    - jsonPath: .status.problem
      name: PROBLEM
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Sharded PostgreSQL with replicas and automatic failover, behind its own router.
        properties:
          spec:
            description: Sharded PostgreSQL with replicas, behind routers.
            properties:
              backup:
                description: Scheduled backups. The annotation `quartet.dev/backup` with a new value starts one now.
                nullable: true
                properties:
                  compression:
                    description: 'GaleraCluster: how new backups are compressed. Default: `none`. One of none, zstd, in any case.'
                    maxLength: 32
                    nullable: true
                    type: string
                    x-kubernetes-validations:
                    - message: 'Unsupported value: must be one of none, zstd'
                      rule: self.lowerAscii() in ['none', 'zstd']
                  fullEvery:
                    description: |-
                      ShardedDatabase: time between full backups, such as `7d`. The backups between them are differential.
                      Default: every backup is full.
                    maxLength: 24
                    minLength: 2
                    pattern: ^([0-9]{1,3}(\.[0-9]{1,3})? ?[dD] ?)?(([0-9]{1,6}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){0,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration in s, m, h and d, like 30s, 12h or 7d
                      rule: self.matches('^([0-9]{1,3}([.][0-9]{1,3})? ?[dD] ?)?(([0-9]{1,6}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){0,4}$')
                    - message: 'M is ambiguous: write 30d for a month, or m for minutes'
                      rule: '!self.matches(''M($|[^sS])'')'
                  keep:
                    default: 7
                    description: |-
                      Keeps this many scheduled backups, and also this many of the newest backups, whether scheduled or manual.
                      1 to 200. Only verified backups count.
                    format: int32
                    maximum: 200.0
                    minimum: 1.0
                    type: integer
                  keepFor:
                    description: Besides `keep`, keeps all that a restore to any time within this period needs, such as `30d` or `720h`.
                    maxLength: 24
                    minLength: 2
                    pattern: ^([0-9]{1,3}(\.[0-9]{1,3})? ?[dD] ?)?(([0-9]{1,6}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){0,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration in s, m, h and d, like 30s, 12h or 7d
                      rule: self.matches('^([0-9]{1,3}([.][0-9]{1,3})? ?[dD] ?)?(([0-9]{1,6}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){0,4}$')
                    - message: 'M is ambiguous: write 30d for a month, or m for minutes'
                      rule: '!self.matches(''M($|[^sS])'')'
                  s3:
                    description: A place in an S3 bucket.
                    properties:
                      addressing:
                        description: 'Whether requests name the bucket in their path, or before the endpoint''s host name. Default: `path`. One of path, virtualHost, in any case.'
                        maxLength: 32
                        nullable: true
                        type: string
                        x-kubernetes-validations:
                        - message: 'Unsupported value: must be one of path, virtualHost'
                          rule: self.lowerAscii() in ['path', 'virtualhost']
                      bucket:
                        description: The bucket must exist. A StorageCluster can provide it.
                        maxLength: 63
                        minLength: 3
                        type: string
                      kmsKeyId:
                        description: 'With `aws:kms`: the ID, alias or ARN of the key. Default: the provider''s key.'
                        maxLength: 2048
                        minLength: 1
                        nullable: true
                        type: string
                      prefix:
                        description: 'A folder in the bucket: letters, digits, `/`, `_`, `.` and `-`. Several resources can share it.'
                        maxLength: 256
                        type: string
                      secretRef:
                        description: |-
                          A Secret with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. Optional: `AWS_ENDPOINT_URL`, `AWS_REGION`, `AWS_SESSION_TOKEN`, `ca.crt`.
                          With `serviceAccountName`, the keys and the Secret itself are optional.
                        properties:
                          name:
                            description: Name of a Secret in the namespace of the resource.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                      serverSideEncryption:
                        description: Each upload asks the bucket for this encryption, with the header `x-amz-server-side-encryption`. One of AES256, aws:kms, in any case.
                        maxLength: 32
                        nullable: true
                        type: string
                        x-kubernetes-validations:
                        - message: 'Unsupported value: must be one of AES256, aws:kms'
                          rule: self.lowerAscii() in ['aes256', 'aws:kms']
                    required:
                    - bucket
                    type: object
                  schedule:
                    default: 0 3 * * *
                    description: Five fields as in cron, in UTC, or `@hourly`, `@daily`, `@weekly` or `@monthly`.
                    maxLength: 256
                    minLength: 1
                    type: string
                required:
                - s3
                type: object
              databases:
                description: Databases to create. Removing an entry does not drop the database.
                items:
                  properties:
                    extensions:
                      description: |-
                        Extensions to create on every shard, in the schema `public` and before `initSql`, such as `pg_trgm`. The image has those of
                        PostgreSQL's `contrib`, and from 17 on `vector` (pgvector), which users can also create themselves.
                        Removing an entry does not drop the extension.
                      items:
                        maxLength: 63
                        minLength: 1
                        type: string
                      maxItems: 64
                      type: array
                    initSql:
                      description: SQL that runs once, after the database was created and before clients can connect. Its rows go to their shards.
                      maxLength: 32768
                      nullable: true
                      type: string
                    locale:
                      description: |-
                        The order of text, such as `en-US` or `de_DE.UTF-8` (ICU). Default: by bytes.
                        With `C` or `POSIX`, only ASCII letters have a case. Immutable.
                      maxLength: 63
                      minLength: 1
                      nullable: true
                      type: string
                    name:
                      description: Lower-case letters, digits and `_`.
                      maxLength: 63
                      minLength: 1
                      type: string
                      x-kubernetes-validations:
                      - message: 'databases: name must be lower-case letters, digits and ''_'', beginning with a letter'
                        rule: self.matches('^[a-z][a-z0-9_]*$')
                      - message: 'databases: name must not be postgres, template0, template1 or quartet'
                        rule: '!(self in [''postgres'', ''template0'', ''template1'', ''quartet''])'
                  required:
                  - name
                  type: object
                  x-kubernetes-validations:
                  - message: 'databases: locale is immutable: create a new database, and copy the data with pg_dump'
                    rule: 'has(self.locale) ? has(oldSelf.locale) && self.locale == oldSelf.locale : !has(oldSelf.locale)'
                maxItems: 16
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              deletionPolicy:
                default: Retain
                description: Whether the volumes are kept or deleted together with the resource. One of Retain, Delete, in any case.
                maxLength: 32
                type: string
                x-kubernetes-validations:
                - message: 'Unsupported value: must be one of Retain, Delete'
                  rule: self.lowerAscii() in ['retain', 'delete']
              env:
                description: 'Environment of all pods, for backups: `HTTPS_PROXY`, `NO_PROXY`, and names that begin with `AWS_`.'
                items:
                  description: EnvVar represents an environment variable present in a Container.
                  properties:
                    name:
                      description: Name of the environment variable. Must be a C_IDENTIFIER.
                      type: string
                    value:
                      description: 'Variable references $(VAR_NAME) are expanded using the previously defined environment variables in the container and any service environment variables. If a variable cannot be resolved, the reference in the input string will be unchanged. Double $$ are reduced to a single $, which allows for escaping the $(VAR_NAME) syntax: i.e. "$$(VAR_NAME)" will produce the string literal "$(VAR_NAME)". Escaped references will never be expanded, regardless of whether the variable exists or not. Defaults to "".'
                      type: string
                    valueFrom:
                      description: Source for the environment variable's value. Cannot be used if value is not empty.
                      properties:
                        configMapKeyRef:
                          description: Selects a key of a ConfigMap.
                          properties:
                            key:
                              description: The key to select.
                              type: string
                            name:
                              description: 'Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names'
                              type: string
                            optional:
                              description: Specify whether the ConfigMap or its key must be defined
                              type: boolean
                          required:
                          - key
                          - name
                          type: object
                        fieldRef:
                          description: 'Selects a field of the pod: supports metadata.name, metadata.namespace, `metadata.labels[''<KEY>'']`, `metadata.annotations[''<KEY>'']`, spec.nodeName, spec.serviceAccountName, status.hostIP, status.podIP, status.podIPs.'
                          properties:
                            apiVersion:
                              description: Version of the schema the FieldPath is written in terms of, defaults to "v1".
                              type: string
                            fieldPath:
                              description: Path of the field to select in the specified API version.
                              type: string
                          required:
                          - fieldPath
                          type: object
                        resourceFieldRef:
                          description: 'Selects a resource of the container: only resources limits and requests (limits.cpu, limits.memory, limits.ephemeral-storage, requests.cpu, requests.memory and requests.ephemeral-storage) are currently supported.'
                          properties:
                            containerName:
                              description: 'Container name: required for volumes, optional for env vars'
                              type: string
                            divisor:
                              description: Specifies the output format of the exposed resources, defaults to "1"
                              nullable: true
                              x-kubernetes-int-or-string: true
                            resource:
                              description: 'Required: resource to select'
                              type: string
                          required:
                          - resource
                          type: object
                        secretKeyRef:
                          description: Selects a key of a secret in the pod's namespace
                          properties:
                            key:
                              description: The key of the secret to select from.  Must be a valid secret key.
                              type: string
                            name:
                              description: 'Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names'
                              type: string
                            optional:
                              description: Specify whether the Secret or its key must be defined
                              type: boolean
                          required:
                          - key
                          - name
                          type: object
                      type: object
                  required:
                  - name
                  type: object
                maxItems: 32
                type: array
              failover:
                description: When a replica replaces a primary.
                nullable: true
                properties:
                  leaseDuration:
                    default: 2200ms
                    description: 'How long a primary may be silent, 2s to 2m. Longer: fewer false failovers, and slower real ones.'
                    maxLength: 24
                    pattern: ^(([0-9]{1,8}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration in ms, s, m and h, like 500ms, 1.5s, 1m30s or 24h
                      rule: self.matches('^(([0-9]{1,8}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$')
                    - message: failover.leaseDuration must be between 2s and 2m
                      rule: duration(self.lowerAscii().replace(' ', '')) >= duration('2s') && duration(self.lowerAscii().replace(' ', '')) <= duration('2m')
                type: object
              hibernated:
                default: false
                description: |-
                  If true, all pods are stopped, one at a time. Volumes and Services are kept, and the TTLs of locks stand still.
                  Cannot change while `paused` is true.
                type: boolean
              image:
                description: 'Image of PostgreSQL. Default: the operator''s setting.'
                maxLength: 512
                minLength: 1
                nullable: true
                type: string
              imagePullPolicy:
                description: 'When the image is pulled. Default: the operator''s setting. One of Always, IfNotPresent, Never, in any case.'
                maxLength: 32
                nullable: true
                type: string
                x-kubernetes-validations:
                - message: 'Unsupported value: must be one of Always, IfNotPresent, Never'
                  rule: self.lowerAscii() in ['always', 'ifnotpresent', 'never']
              imagePullSecrets:
                description: Names of Secrets with registry credentials, in the same namespace.
                items:
                  maxLength: 253
                  minLength: 1
                  type: string
                maxItems: 8
                type: array
              import:
                description: |-
                  Fills the database from a running server. Clients can only read until the import is done. Can be set only when the
                  resource is created.
                nullable: true
                properties:
                  accept:
                    description: Names from `status.import.differences`, without wildcards. `finish` waits until all blocking ones are here.
                    items:
                      maxLength: 256
                      minLength: 1
                      type: string
                    maxItems: 1024
                    type: array
                  finish:
                    default: false
                    description: Set it to true after the source's writers have stopped. Both sides are then compared, and clients can write.
                    type: boolean
                  maxSourceWal:
                    description: 'ShardedDatabase: the import fails if the source has to keep more WAL for it. Default: an eighth of `storage.size`, at least `4Gi`.'
                    maxLength: 24
                    nullable: true
                    pattern: ^([0-9]{1,12}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB])$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a size like 512Mi, 1.5Gi, 256MiB or 2G
                      rule: self.matches('^([0-9]{1,12}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB])$')
                  uriSecretRef:
                    description: |-
                      A Secret with the source's URI, such as `postgresql://USER:PASSWORD@HOST/DATABASE` or `mysql://…`. If it also has
                      `ca.crt`, the source must use TLS with a certificate of that CA.
                    properties:
                      key:
                        default: uri
                        description: The key that has the URI.
                        maxLength: 253
                        minLength: 1
                        type: string
                      name:
                        description: The Secret's name.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                required:
                - uriSecretRef
                type: object
              inheritedMetadata:
                description: |-
                  Labels and annotations for all objects of the resource, also Secrets and claims. A claim gets them just after it is
                  created. `podTemplate` and `service` have precedence. A change restarts the pods, one at a time.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      maxLength: 4096
                      type: string
                    description: Annotations to add.
                    maxProperties: 32
                    type: object
                  labels:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: Labels to add.
                    maxProperties: 32
                    type: object
                type: object
              moves:
                default:
                  enabled: false
                description: Moves of the data to new shards.
                properties:
                  allowRefusedCode:
                    description: If true, the data moves even though the new shards refuse some functions, procedures or triggers.
                    type: boolean
                  enabled:
                    default: false
                    description: If true, a change of `shards`, `version` or a filled table's rule moves the data to new pods and volumes.
                    type: boolean
                  giveUpAfter:
                    description: 'A move or an import fails if one of its steps makes no progress for this long, 1s to 168h. Default: `30m`.'
                    maxLength: 24
                    nullable: true
                    pattern: ^(([0-9]{1,8}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration in ms, s, m and h, like 500ms, 1.5s, 1m30s or 24h
                      rule: self.matches('^(([0-9]{1,8}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$')
                  maxPause:
                    description: 'The longest that clients wait for a switch, 1s to 5m. It must be longer than their transactions. Default: `5s`.'
                    maxLength: 24
                    nullable: true
                    pattern: ^(([0-9]{1,8}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration in ms, s, m and h, like 500ms, 1.5s, 1m30s or 24h
                      rule: self.matches('^(([0-9]{1,8}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$')
                  preview:
                    description: If true, such a change starts no move. The old shards serve, and `status.move.preview` shows what it would do.
                    type: boolean
                type: object
              networkPolicy:
                default:
                  clients: {}
                  enabled: true
                description: Settings of the NetworkPolicies that the operator creates.
                properties:
                  clients:
                    default: {}
                    description: Who can connect to the client ports.
                    properties:
                      from:
                        description: 'Peers as in a NetworkPolicy. Default: everybody can connect. Empty: nobody can.'
                        items:
                          description: NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain combinations of fields are allowed
                          properties:
                            ipBlock:
                              description: ipBlock defines policy on a particular IPBlock. If this field is set then neither of the other fields can be.
                              properties:
                                cidr:
                                  description: cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64"
                                  type: string
                                except:
                                  description: except is a slice of CIDRs that should not be included within an IPBlock Valid examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected if they are outside the cidr range
                                  items:
                                    type: string
                                  type: array
                              required:
                              - cidr
                              type: object
                            namespaceSelector:
                              description: |-
                                namespaceSelector selects namespaces using cluster-scoped labels. This field follows standard label selector semantics; if present but empty, it selects all namespaces.

                                If podSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the namespaces selected by namespaceSelector. Otherwise it selects all pods in the namespaces selected by namespaceSelector.
                              properties:
                                matchExpressions:
                                  description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                  items:
                                    description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                        type: string
                                      values:
                                        description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                  type: object
                              type: object
                            podSelector:
                              description: |-
                                podSelector is a label selector which selects pods. This field follows standard label selector semantics; if present but empty, it selects all pods.

                                If namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it selects the pods matching podSelector in the policy's own namespace.
                              properties:
                                matchExpressions:
                                  description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                  items:
                                    description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                        type: string
                                      values:
                                        description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                  type: object
                              type: object
                          type: object
                        maxItems: 32
                        nullable: true
                        type: array
                    type: object
                    x-kubernetes-validations:
                    - message: 'networkPolicy.clients.from: each peer needs an ipBlock, a podSelector or a namespaceSelector; a selector {} selects all'
                      rule: '!has(self.from) || self.from.all(peer, has(peer.ipBlock) || has(peer.podSelector) || has(peer.namespaceSelector))'
                    - message: 'networkPolicy.clients.from: a peer cannot have both an ipBlock and selectors; use two peers'
                      rule: '!has(self.from) || self.from.all(peer, !has(peer.ipBlock) || !(has(peer.podSelector) || has(peer.namespaceSelector)))'
                  enabled:
                    default: true
                    description: |-
                      If false, the operator creates no NetworkPolicies and deletes those that it has created. Every pod can then reach
                      the ports between members, unless your own policies prevent it.
                    type: boolean
                type: object
                x-kubernetes-validations:
                - message: networkPolicy.clients.from has no effect while networkPolicy.enabled is false; remove one of them
                  rule: self.enabled || !has(self.clients.from)
              parameters:
                additionalProperties:
                  x-kubernetes-preserve-unknown-fields: true
                description: 'Parameters of PostgreSQL, such as `work_mem: 16MB`. Instances restart one at a time if a change needs it.'
                maxProperties: 128
                type: object
              paused:
                default: false
                description: If true, the operator updates only the status. Lost members are not replaced.
                type: boolean
              podTemplate:
                default: {}
                description: Extra labels and annotations of the pods.
                properties:
                  metadata:
                    description: Added to each pod.
                    nullable: true
                    properties:
                      annotations:
                        additionalProperties:
                          maxLength: 4096
                          type: string
                        description: Annotations to add.
                        maxProperties: 32
                        type: object
                      labels:
                        additionalProperties:
                          maxLength: 63
                          type: string
                        description: Labels to add.
                        maxProperties: 32
                        type: object
                    type: object
                type: object
              reads:
                default:
                  from: primary
                  maxLag: 10s
                  readYourWrites: false
                description: Where reads outside of transactions go. Reads in a transaction always go to primaries.
                properties:
                  from:
                    default: primary
                    description: With `replica`, reads outside of transactions go to replicas. One of primary, replica, in any case.
                    maxLength: 32
                    type: string
                    x-kubernetes-validations:
                    - message: 'Unsupported value: must be one of primary, replica'
                      rule: self.lowerAscii() in ['primary', 'replica']
                  maxLag:
                    default: 10s
                    description: Replicas with a higher lag are not read from, 1s to 1h.
                    maxLength: 24
                    pattern: ^(([0-9]{1,8}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration in ms, s, m and h, like 500ms, 1.5s, 1m30s or 24h
                      rule: self.matches('^(([0-9]{1,8}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$')
                    - message: reads.maxLag must be between 1s and 1h
                      rule: duration(self.lowerAscii().replace(' ', '')) >= duration('1s') && duration(self.lowerAscii().replace(' ', '')) <= duration('1h')
                  readYourWrites:
                    default: false
                    description: If true, a connection reads from the primary until a replica has the connection's own writes.
                    type: boolean
                type: object
              referenceTables:
                description: Tables with the same rows on every shard.
                items:
                  maxLength: 127
                  minLength: 1
                  type: string
                maxItems: 64
                type: array
              replicasPerShard:
                default: 1
                description: Replicas of each shard, in addition to the primary, 0 to 4.
                format: int32
                maximum: 4.0
                minimum: 0.0
                type: integer
                x-kubernetes-validations:
                - message: replicasPerShard must be between 0 and 4
                  rule: self >= 0 && self <= 4
              replication:
                default:
                  applyDelay: 0s
                  mode: sync
                description: Replication from the primary.
                properties:
                  applyDelay:
                    default: 0s
                    description: How much later replicas show a write, up to 1h. They receive it at once.
                    maxLength: 24
                    pattern: ^(([0-9]{1,8}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a duration in ms, s, m and h, like 500ms, 1.5s, 1m30s or 24h
                      rule: self.matches('^(([0-9]{1,8}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$')
                    - message: replication.applyDelay must be at most 1h
                      rule: duration(self.lowerAscii().replace(' ', '')) <= duration('1h')
                  keepChangeStreams:
                    description: |-
                      If true, the replication slots of change streams are copied to the replicas, so that their consumers continue after a
                      failover or a switchover. Needs version 17 or newer, and at least one replica per shard.
                    type: boolean
                  mode:
                    default: sync
                    description: |-
                      `sync`: a write is confirmed when a replica has it on disk, too, so a failover loses none. Without a replica, the primary
                      confirms writes alone. `async`: commits are faster, and a failover can lose the last writes. One of async, sync, in any case.
                    maxLength: 32
                    type: string
                    x-kubernetes-validations:
                    - message: 'Unsupported value: must be one of async, sync'
                      rule: self.lowerAscii() in ['async', 'sync']
                type: object
              resources:
                default: {}
                description: Requests and limits of each instance.
                properties:
                  limits:
                    description: 'Default: no limits.'
                    nullable: true
                    properties:
                      cpu:
                        description: CPU, like `500m` or `2`.
                        maxLength: 16
                        nullable: true
                        pattern: ^[0-9]{1,12}(\.[0-9]{1,3})?(m|Ki|Mi|Gi|Ti|k|M|G|T)?$
                        x-kubernetes-int-or-string: true
                      memory:
                        description: Memory, like `256Mi`.
                        maxLength: 16
                        nullable: true
                        pattern: ^([0-9]{1,12}(\.[0-9]{1,3})?|\.[0-9]{1,3})(m| ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB]))$
                        x-kubernetes-int-or-string: true
                    type: object
                  requests:
                    description: 'Default: enough for the default sizes.'
                    nullable: true
                    properties:
                      cpu:
                        description: CPU, like `500m` or `2`.
                        maxLength: 16
                        nullable: true
                        pattern: ^[0-9]{1,12}(\.[0-9]{1,3})?(m|Ki|Mi|Gi|Ti|k|M|G|T)?$
                        x-kubernetes-int-or-string: true
                      memory:
                        description: Memory, like `256Mi`.
                        maxLength: 16
                        nullable: true
                        pattern: ^([0-9]{1,12}(\.[0-9]{1,3})?|\.[0-9]{1,3})(m| ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB]))$
                        x-kubernetes-int-or-string: true
                    type: object
                type: object
              restore:
                description: Creates the resource from a backup. Can be set only when the resource is created.
                nullable: true
                properties:
                  backup:
                    default: latest
                    description: '`latest`, a name from `status.backups`, or such a name without its time for the latest backup of that cluster.'
                    maxLength: 128
                    minLength: 1
                    type: string
                  follow:
                    description: |-
                      ShardedDatabase: `true` creates a standby, which replays the source's archive and serves no clients.
                      A change to `false` promotes it, and cannot be undone. Not with `time`.
                    nullable: true
                    type: boolean
                  s3:
                    description: A place in an S3 bucket.
                    properties:
                      addressing:
                        description: 'Whether requests name the bucket in their path, or before the endpoint''s host name. Default: `path`. One of path, virtualHost, in any case.'
                        maxLength: 32
                        nullable: true
                        type: string
                        x-kubernetes-validations:
                        - message: 'Unsupported value: must be one of path, virtualHost'
                          rule: self.lowerAscii() in ['path', 'virtualhost']
                      bucket:
                        description: The bucket must exist. A StorageCluster can provide it.
                        maxLength: 63
                        minLength: 3
                        type: string
                      prefix:
                        description: 'A folder in the bucket: letters, digits, `/`, `_`, `.` and `-`. Several resources can share it.'
                        maxLength: 256
                        type: string
                      secretRef:
                        description: |-
                          A Secret with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. Optional: `AWS_ENDPOINT_URL`, `AWS_REGION`, `AWS_SESSION_TOKEN`, `ca.crt`.
                          With `serviceAccountName`, the keys and the Secret itself are optional.
                        properties:
                          name:
                            description: Name of a Secret in the namespace of the resource.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - name
                        type: object
                    required:
                    - bucket
                    type: object
                  time:
                    description: |-
                      GaleraCluster and ShardedDatabase: the time to restore (RFC 3339). With one shard, the restore is exact. Otherwise it
                      ends at the last restore point at or before this time.
                    format: date-time
                    nullable: true
                    type: string
                required:
                - s3
                type: object
              router:
                default:
                  replicas: 3
                  resources: {}
                description: The routers, which applications connect to.
                properties:
                  image:
                    description: 'Image of the routers. Default: the operator''s setting.'
                    maxLength: 512
                    minLength: 1
                    nullable: true
                    type: string
                  replicas:
                    default: 3
                    description: 'Number of routers: 1, or 3 to 16. The first three also elect the primaries.'
                    format: int32
                    maximum: 16.0
                    minimum: 1.0
                    type: integer
                    x-kubernetes-validations:
                    - message: router.replicas must be 1, or between 3 and 16
                      rule: self == 1 || self >= 3 && self <= 16
                  resources:
                    default: {}
                    description: Requests and limits of each router.
                    properties:
                      limits:
                        description: 'Default: no limits.'
                        nullable: true
                        properties:
                          cpu:
                            description: CPU, like `500m` or `2`.
                            maxLength: 16
                            nullable: true
                            pattern: ^[0-9]{1,12}(\.[0-9]{1,3})?(m|Ki|Mi|Gi|Ti|k|M|G|T)?$
                            x-kubernetes-int-or-string: true
                          memory:
                            description: Memory, like `256Mi`.
                            maxLength: 16
                            nullable: true
                            pattern: ^([0-9]{1,12}(\.[0-9]{1,3})?|\.[0-9]{1,3})(m| ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB]))$
                            x-kubernetes-int-or-string: true
                        type: object
                      requests:
                        description: 'Default: enough for the default sizes.'
                        nullable: true
                        properties:
                          cpu:
                            description: CPU, like `500m` or `2`.
                            maxLength: 16
                            nullable: true
                            pattern: ^[0-9]{1,12}(\.[0-9]{1,3})?(m|Ki|Mi|Gi|Ti|k|M|G|T)?$
                            x-kubernetes-int-or-string: true
                          memory:
                            description: Memory, like `256Mi`.
                            maxLength: 16
                            nullable: true
                            pattern: ^([0-9]{1,12}(\.[0-9]{1,3})?|\.[0-9]{1,3})(m| ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB]))$
                            x-kubernetes-int-or-string: true
                        type: object
                    type: object
                  storage:
                    description: The volume of each router.
                    nullable: true
                    properties:
                      size:
                        description: 'At least `64Mi`. Volumes never shrink. Default: the first `storage.size`, but between `1Gi` and `10Gi`.'
                        maxLength: 24
                        nullable: true
                        pattern: ^([0-9]{1,12}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB])$
                        type: string
                        x-kubernetes-validations:
                        - message: must be a size like 512Mi, 1.5Gi, 256MiB or 2G
                          rule: self.matches('^([0-9]{1,12}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB])$')
                      storageClassName:
                        description: 'Default: that of `storage`. A change applies to new claims.'
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                type: object
              scheduling:
                default: {}
                description: Scheduling of the members.
                properties:
                  affinity:
                    description: Without a podAntiAffinity, members prefer different nodes and zones.
                    nullable: true
                    properties:
                      nodeAffinity:
                        description: Describes node affinity scheduling rules for the pod.
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: The scheduler will prefer to schedule pods to nodes that satisfy the affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node matches the corresponding matchExpressions; the node(s) with the highest sum are the most preferred.
                            items:
                              description: An empty preferred scheduling term matches all objects with implicit weight 0 (i.e. it's a no-op). A null preferred scheduling term matches no objects (i.e. is also a no-op).
                              properties:
                                preference:
                                  description: A node selector term, associated with the corresponding weight.
                                  properties:
                                    matchExpressions:
                                      description: A list of node selector requirements by node's labels.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchFields:
                                      description: A list of node selector requirements by node's fields.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                  type: object
                                weight:
                                  description: Weight associated with matching the corresponding nodeSelectorTerm, in the range 1-100.
                                  format: int32
                                  type: integer
                              required:
                              - preference
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: If the affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to an update), the system may or may not try to eventually evict the pod from its node.
                            properties:
                              nodeSelectorTerms:
                                description: Required. A list of node selector terms. The terms are ORed.
                                items:
                                  description: A null or empty node selector term matches no objects. The requirements of them are ANDed. The TopologySelectorTerm type implements a subset of the NodeSelectorTerm.
                                  properties:
                                    matchExpressions:
                                      description: A list of node selector requirements by node's labels.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchFields:
                                      description: A list of node selector requirements by node's fields.
                                      items:
                                        description: A node selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: The label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists, DoesNotExist. Gt, and Lt.
                                            type: string
                                          values:
                                            description: An array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. If the operator is Gt or Lt, the values array must have a single element, which will be interpreted as an integer. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                  type: object
                                type: array
                            required:
                            - nodeSelectorTerms
                            type: object
                        type: object
                      podAffinity:
                        description: Describes pod affinity scheduling rules (e.g. co-locate this pod in the same node, zone, etc. as some other pod(s)).
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: The scheduler will prefer to schedule pods to nodes that satisfy the affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node has pods which matches the corresponding podAffinityTerm; the node(s) with the highest sum are the most preferred.
                            items:
                              description: The weights of all of the matched WeightedPodAffinityTerm fields are added per-node to find the most preferred node(s)
                              properties:
                                podAffinityTerm:
                                  description: Required. A pod affinity term, associated with the corresponding weight.
                                  properties:
                                    labelSelector:
                                      description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    namespaces:
                                      description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                weight:
                                  description: weight associated with matching the corresponding podAffinityTerm, in the range 1-100.
                                  format: int32
                                  type: integer
                              required:
                              - podAffinityTerm
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: If the affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to a pod label update), the system may or may not try to eventually evict the pod from its node. When there are multiple elements, the lists of nodes corresponding to each podAffinityTerm are intersected, i.e. all terms must be satisfied.
                            items:
                              description: Defines a set of pods (namely those matching the labelSelector relative to the given namespace(s)) that this pod should be co-located (affinity) or not co-located (anti-affinity) with, where co-located is defined as running on a node whose value of the label with key <topologyKey> matches that of any node on which a pod of the set of pods is running
                              properties:
                                labelSelector:
                                  description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                namespaces:
                                  description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            type: array
                        type: object
                      podAntiAffinity:
                        description: Describes pod anti-affinity scheduling rules (e.g. avoid putting this pod in the same node, zone, etc. as some other pod(s)).
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: The scheduler will prefer to schedule pods to nodes that satisfy the anti-affinity expressions specified by this field, but it may choose a node that violates one or more of the expressions. The node that is most preferred is the one with the greatest sum of weights, i.e. for each node that meets all of the scheduling requirements (resource request, requiredDuringScheduling anti-affinity expressions, etc.), compute a sum by iterating through the elements of this field and adding "weight" to the sum if the node has pods which matches the corresponding podAffinityTerm; the node(s) with the highest sum are the most preferred.
                            items:
                              description: The weights of all of the matched WeightedPodAffinityTerm fields are added per-node to find the most preferred node(s)
                              properties:
                                podAffinityTerm:
                                  description: Required. A pod affinity term, associated with the corresponding weight.
                                  properties:
                                    labelSelector:
                                      description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                          items:
                                            description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to.
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                                type: string
                                              values:
                                                description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                          type: object
                                      type: object
                                    namespaces:
                                      description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                weight:
                                  description: weight associated with matching the corresponding podAffinityTerm, in the range 1-100.
                                  format: int32
                                  type: integer
                              required:
                              - podAffinityTerm
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: If the anti-affinity requirements specified by this field are not met at scheduling time, the pod will not be scheduled onto the node. If the anti-affinity requirements specified by this field cease to be met at some point during pod execution (e.g. due to a pod label update), the system may or may not try to eventually evict the pod from its node. When there are multiple elements, the lists of nodes corresponding to each podAffinityTerm are intersected, i.e. all terms must be satisfied.
                            items:
                              description: Defines a set of pods (namely those matching the labelSelector relative to the given namespace(s)) that this pod should be co-located (affinity) or not co-located (anti-affinity) with, where co-located is defined as running on a node whose value of the label with key <topologyKey> matches that of any node on which a pod of the set of pods is running
                              properties:
                                labelSelector:
                                  description: A label query over a set of resources, in this case pods. If it's null, this PodAffinityTerm matches with no Pods.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  description: MatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key in (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  description: MismatchLabelKeys is a set of pod label keys to select which pods will be taken into consideration. The keys are used to lookup values from the incoming pod labels, those key-value labels are merged with `labelSelector` as `key notin (value)` to select the group of existing pods which pods will be taken into consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod labels will be ignored. The default value is empty. The same key is forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  description: A label query over the set of namespaces that the term applies to. The term is applied to the union of the namespaces selected by this field and the ones listed in the namespaces field. null selector and null or empty namespaces list means "this pod's namespace". An empty selector ({}) matches all namespaces.
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                                      items:
                                        description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                                      type: object
                                  type: object
                                namespaces:
                                  description: namespaces specifies a static list of namespace names that the term applies to. The term is applied to the union of the namespaces listed in this field and the ones selected by namespaceSelector. null or empty namespaces list and null namespaceSelector means "this pod's namespace".
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  description: This pod should be co-located (affinity) or not co-located (anti-affinity) with the pods matching the labelSelector in the specified namespaces, where co-located is defined as running on a node whose value of the label with key topologyKey matches that of any node on which any of the selected pods is running. Empty topologyKey is not allowed.
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            type: array
                        type: object
                    type: object
                  nodeSelector:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: Labels that a node must have, as in a pod.
                    maxProperties: 32
                    type: object
                  priorityClassName:
                    description: PriorityClass of all pods. It must exist.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  tolerations:
                    description: Tolerations, as in a pod.
                    items:
                      description: The pod this Toleration is attached to tolerates any taint that matches the triple <key,value,effect> using the matching operator <operator>.
                      properties:
                        effect:
                          description: Effect indicates the taint effect to match. Empty means match all taint effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                          type: string
                        key:
                          description: Key is the taint key that the toleration applies to. Empty means match all taint keys. If the key is empty, operator must be Exists; this combination means to match all values and all keys.
                          type: string
                        operator:
                          description: Operator represents a key's relationship to the value. Valid operators are Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so that a pod can tolerate all taints of a particular category.
                          type: string
                        tolerationSeconds:
                          description: TolerationSeconds represents the period of time the toleration (which must be of effect NoExecute, otherwise this field is ignored) tolerates the taint. By default, it is not set, which means tolerate the taint forever (do not evict). Zero and negative values will be treated as 0 (evict immediately) by the system.
                          format: int64
                          type: integer
                        value:
                          description: Value is the taint value the toleration matches to. If the operator is Exists, the value should be empty, otherwise just a regular string.
                          type: string
                      type: object
                    maxItems: 32
                    type: array
                  topologySpread:
                    description: 'Default: the scheduler''s own spreading over nodes and zones. A constraint without a labelSelector applies to this cluster''s members.'
                    items:
                      description: TopologySpreadConstraint specifies how to spread matching pods among the given topology.
                      properties:
                        labelSelector:
                          description: LabelSelector is used to find matching pods. Pods that match this label selector are counted to determine the number of pods in their corresponding topology domain.
                          properties:
                            matchExpressions:
                              description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                              items:
                                description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                                properties:
                                  key:
                                    description: key is the label key that the selector applies to.
                                    type: string
                                  operator:
                                    description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                                    type: string
                                  values:
                                    description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                              type: object
                          type: object
                        matchLabelKeys:
                          description: |-
                            MatchLabelKeys is a set of pod label keys to select the pods over which spreading will be calculated. The keys are used to lookup values from the incoming pod labels, those key-value labels are ANDed with labelSelector to select the group of existing pods over which spreading will be calculated for the incoming pod. The same key is forbidden to exist in both MatchLabelKeys and LabelSelector. MatchLabelKeys cannot be set when LabelSelector isn't set. Keys that don't exist in the incoming pod labels will be ignored. A null or empty list means only match against labelSelector.

                            This is a beta field and requires the MatchLabelKeysInPodTopologySpread feature gate to be enabled (enabled by default).
                          items:
                            type: string
                          type: array
                        maxSkew:
                          description: 'MaxSkew describes the degree to which pods may be unevenly distributed. When `whenUnsatisfiable=DoNotSchedule`, it is the maximum permitted difference between the number of matching pods in the target topology and the global minimum. The global minimum is the minimum number of matching pods in an eligible domain or zero if the number of eligible domains is less than MinDomains. For example, in a 3-zone cluster, MaxSkew is set to 1, and pods with the same labelSelector spread as 2/2/1: In this case, the global minimum is 1. | zone1 | zone2 | zone3 | |  P P  |  P P  |   P   | - if MaxSkew is 1, incoming pod can only be scheduled to zone3 to become 2/2/2; scheduling it onto zone1(zone2) would make the ActualSkew(3-1) on zone1(zone2) violate MaxSkew(1). - if MaxSkew is 2, incoming pod can be scheduled onto any zone. When `whenUnsatisfiable=ScheduleAnyway`, it is used to give higher precedence to topologies that satisfy it. It''s a required field. Default value is 1 and 0 is not allowed.'
                          format: int32
                          type: integer
                        minDomains:
                          description: |-
                            MinDomains indicates a minimum number of eligible domains. When the number of eligible domains with matching topology keys is less than minDomains, Pod Topology Spread treats "global minimum" as 0, and then the calculation of Skew is performed. And when the number of eligible domains with matching topology keys equals or greater than minDomains, this value has no effect on scheduling. As a result, when the number of eligible domains is less than minDomains, scheduler won't schedule more than maxSkew Pods to those domains. If value is nil, the constraint behaves as if MinDomains is equal to 1. Valid values are integers greater than 0. When value is not nil, WhenUnsatisfiable must be DoNotSchedule.

                            For example, in a 3-zone cluster, MaxSkew is set to 2, MinDomains is set to 5 and pods with the same labelSelector spread as 2/2/2: | zone1 | zone2 | zone3 | |  P P  |  P P  |  P P  | The number of domains is less than 5(MinDomains), so "global minimum" is treated as 0. In this situation, new pod with the same labelSelector cannot be scheduled, because computed skew will be 3(3 - 0) if new Pod is scheduled to any of the three zones, it will violate MaxSkew.
                          format: int32
                          type: integer
                        nodeAffinityPolicy:
                          description: |-
                            NodeAffinityPolicy indicates how we will treat Pod's nodeAffinity/nodeSelector when calculating pod topology spread skew. Options are: - Honor: only nodes matching nodeAffinity/nodeSelector are included in the calculations. - Ignore: nodeAffinity/nodeSelector are ignored. All nodes are included in the calculations.

                            If this value is nil, the behavior is equivalent to the Honor policy.
                          type: string
                        nodeTaintsPolicy:
                          description: |-
                            NodeTaintsPolicy indicates how we will treat node taints when calculating pod topology spread skew. Options are: - Honor: nodes without taints, along with tainted nodes for which the incoming pod has a toleration, are included. - Ignore: node taints are ignored. All nodes are included.

                            If this value is nil, the behavior is equivalent to the Ignore policy.
                          type: string
                        topologyKey:
                          description: TopologyKey is the key of node labels. Nodes that have a label with this key and identical values are considered to be in the same topology. We consider each <key, value> as a "bucket", and try to put balanced number of pods into each bucket. We define a domain as a particular instance of a topology. Also, we define an eligible domain as a domain whose nodes meet the requirements of nodeAffinityPolicy and nodeTaintsPolicy. e.g. If TopologyKey is "kubernetes.io/hostname", each Node is a domain of that topology. And, if TopologyKey is "topology.kubernetes.io/zone", each zone is a domain of that topology. It's a required field.
                          type: string
                        whenUnsatisfiable:
                          description: |-
                            WhenUnsatisfiable indicates how to deal with a pod if it doesn't satisfy the spread constraint. - DoNotSchedule (default) tells the scheduler not to schedule it. - ScheduleAnyway tells the scheduler to schedule the pod in any location,
                              but giving higher precedence to topologies that would help reduce the
                              skew.
                            A constraint is considered "Unsatisfiable" for an incoming pod if and only if every possible node assignment for that pod would violate "MaxSkew" on some topology. For example, in a 3-zone cluster, MaxSkew is set to 1, and pods with the same labelSelector spread as 3/1/1: | zone1 | zone2 | zone3 | | P P P |   P   |   P   | If WhenUnsatisfiable is set to DoNotSchedule, incoming pod can only be scheduled to zone2(zone3) to become 3/2/1(3/1/2) as ActualSkew(2-1) on zone2(zone3) satisfies MaxSkew(1). In other words, the cluster can still be imbalanced, but scheduler won't make it *more* imbalanced. It's a required field.
                          type: string
                      required:
                      - maxSkew
                      - topologyKey
                      - whenUnsatisfiable
                      type: object
                    maxItems: 8
                    type: array
                type: object
              securityContext:
                default: {}
                description: 'User and groups of all pods. Default: the user of the image; on OpenShift, the IDs that it assigns. Immutable.'
                properties:
                  fsGroup:
                    description: 'The group that owns the volumes. Default: the same number as the user.'
                    format: int64
                    maximum: 2147483647.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  runAsGroup:
                    description: 'Default: the same number as the user.'
                    format: int64
                    maximum: 2147483647.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  runAsUser:
                    description: Any user ID except 0. The images do not need to know it.
                    format: int64
                    maximum: 2147483647.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: 'securityContext is immutable: the files on the volumes belong to its user'
                  rule: self == oldSelf
              service:
                description: The Service for clients, `NAME`.
                nullable: true
                properties:
                  metadata:
                    description: Extra labels and annotations.
                    nullable: true
                    properties:
                      annotations:
                        additionalProperties:
                          maxLength: 4096
                          type: string
                        description: Annotations to add.
                        maxProperties: 32
                        type: object
                      labels:
                        additionalProperties:
                          maxLength: 63
                          type: string
                        description: Labels to add.
                        maxProperties: 32
                        type: object
                    type: object
                  type:
                    default: ClusterIP
                    description: One of ClusterIP, NodePort, LoadBalancer, in any case.
                    maxLength: 32
                    type: string
                    x-kubernetes-validations:
                    - message: 'Unsupported value: must be one of ClusterIP, NodePort, LoadBalancer'
                      rule: self.lowerAscii() in ['clusterip', 'nodeport', 'loadbalancer']
                type: object
              serviceAccountName:
                description: ServiceAccount of all pods. Without keys in a Secret, backups use its cloud role.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              sharding:
                description: |-
                  How tables are distributed over the shards. Tables that are not listed are on shard 0. Changing a rule, or adding
                  a table that has rows, needs `moves.enabled`.
                items:
                  description: Distribution of a table over the shards.
                  properties:
                    column:
                      description: The column whose value, the shard key, decides the shard of a row.
                      maxLength: 63
                      minLength: 1
                      type: string
                    hash:
                      description: Evenly, by a hash.
                      nullable: true
                      type: object
                    list:
                      description: Distributes the rows by lists of values.
                      items:
                        properties:
                          shard:
                            description: Number of the shard, from 0.
                            format: int32
                            maximum: 15.0
                            minimum: 0.0
                            type: integer
                          values:
                            description: 'The keys on this shard: whole numbers or text.'
                            items:
                              maxLength: 256
                              x-kubernetes-int-or-string: true
                            maxItems: 256
                            minItems: 1
                            type: array
                        required:
                        - shard
                        - values
                        type: object
                      maxItems: 64
                      minItems: 1
                      nullable: true
                      type: array
                    range:
                      description: Distributes the rows by ranges of whole numbers.
                      items:
                        description: The keys from `from` up to, but not including, `to`. A missing end is open.
                        properties:
                          from:
                            description: 'The lowest key of the range. Default: no lower end.'
                            format: int64
                            nullable: true
                            type: integer
                          shard:
                            description: Number of the shard, from 0.
                            format: int32
                            maximum: 15.0
                            minimum: 0.0
                            type: integer
                          to:
                            description: 'The first key above the range. Default: no upper end.'
                            format: int64
                            nullable: true
                            type: integer
                        required:
                        - shard
                        type: object
                        x-kubernetes-validations:
                        - message: 'sharding: range: from must be less than to, which is exclusive'
                          rule: '!has(self.from) || !has(self.to) || self.from < self.to'
                      maxItems: 256
                      minItems: 1
                      nullable: true
                      type: array
                    table:
                      description: Name of the table, with or without its schema.
                      maxLength: 127
                      minLength: 1
                      type: string
                  required:
                  - column
                  - table
                  type: object
                  x-kubernetes-validations:
                  - message: 'sharding: exactly one of range, list and hash must be given for each table'
                    rule: '(has(self.range) ? 1 : 0) + (has(self.list) ? 1 : 0) + (has(self.hash) ? 1 : 0) == 1'
                maxItems: 64
                type: array
                x-kubernetes-list-map-keys:
                - table
                x-kubernetes-list-type: map
              shards:
                default: 2
                description: Number of shards, 1 to 16. A change needs `moves.enabled`.
                format: int32
                maximum: 16.0
                minimum: 1.0
                type: integer
                x-kubernetes-validations:
                - message: shards must be between 1 and 16
                  rule: self >= 1 && self <= 16
              storage:
                default:
                  size: 2Gi
                description: Volume of each instance. Without this field, its size is `2Gi`.
                properties:
                  maxSize:
                    description: |-
                      If set, volumes that are 80 % full grow by a quarter or more, up to this size. The StorageClass must allow
                      expansion. Not for a SyncCluster.
                    maxLength: 24
                    nullable: true
                    pattern: ^([0-9]{1,12}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB])$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a size like 512Mi, 1.5Gi, 256MiB or 2G
                      rule: self.matches('^([0-9]{1,12}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB])$')
                  size:
                    default: 1Gi
                    description: |-
                      Size of each member's volume, at least `64Mi`, and `512Mi` for a database.
                      Can be increased if the StorageClass allows expansion, never decreased.
                    maxLength: 24
                    pattern: ^([0-9]{1,12}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB])$
                    type: string
                    x-kubernetes-validations:
                    - message: must be a size like 512Mi, 1.5Gi, 256MiB or 2G
                      rule: self.matches('^([0-9]{1,12}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB])$')
                  storageClassName:
                    description: |-
                      StorageClass of the volumes. Default: the cluster's default class. A change applies to new claims:
                      `kubectl quartet replace-volume` moves a member to it.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: storage.size must be at least 64Mi
                  rule: quantity(self.size.upperAscii().replace(' ', '').replace('B', '').replace('I', 'i').replace('K', 'k').replace('ki', 'Ki')).compareTo(quantity('64Mi')) >= 0
                - message: storage.maxSize must be at least storage.size
                  rule: '!has(self.maxSize) || !self.maxSize.matches(''^([0-9]{1,12}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([kKMgGtT]?[bB]?|[kKmMgGtT][iI][bB]?|m[bB])$'') || quantity(self.maxSize.upperAscii().replace('' '', '''').replace(''B'', '''').replace(''I'', ''i'').replace(''K'', ''k'').replace(''ki'', ''Ki'')).compareTo(quantity(self.size.upperAscii().replace('' '', '''').replace(''B'', '''').replace(''I'', ''i'').replace(''K'', ''k'').replace(''ki'', ''Ki''))) >= 0'
              tls:
                default:
                  enabled: true
                  required: false
                description: Encryption, with certificates that the operator issues and renews.
                properties:
                  enabled:
                    default: true
                    description: |-
                      If true, members use mutual TLS, and clients can use TLS on the same ports. The CA is `ca.crt` in the Secret `NAME-ca`.
                      If false, only the NetworkPolicy keeps other pods from acting as members.
                    type: boolean
                  required:
                    default: false
                    description: If true, clients without TLS are refused. Open connections to a database stay.
                    type: boolean
                  secretName:
                    description: 'A Secret with `tls.crt`, `tls.key` and optionally `ca.crt`: the certificate that clients see.'
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'tls.required needs tls.enabled: true'
                  rule: self.enabled || !self.required
                - message: 'tls.secretName needs tls.enabled: true'
                  rule: self.enabled || !has(self.secretName)
              updates:
                description: Restarts that a new version of the operator causes.
                nullable: true
                properties:
                  window:
                    description: 'When such restarts may begin. Default: at any time.'
                    nullable: true
                    properties:
                      duration:
                        description: How long it stays open, at least `1m`.
                        maxLength: 24
                        pattern: ^(([0-9]{1,8}(\.[0-9]{1,9})?|\.[0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$
                        type: string
                        x-kubernetes-validations:
                        - message: must be a duration in ms, s, m and h, like 500ms, 1.5s, 1m30s or 24h
                          rule: self.matches('^(([0-9]{1,8}([.][0-9]{1,9})?|[.][0-9]{1,9}) ?([mM][sS]|[smhSMH]) ?){1,4}$')
                      schedule:
                        description: 'When the window opens: five fields as in cron, in UTC, such as `0 2 * * 6`.'
                        maxLength: 128
                        minLength: 1
                        type: string
                    required:
                    - duration
                    - schedule
                    type: object
                type: object
              users:
                description: Users to create. A user that is removed cannot log in; its role and its Secret stay.
                items:
                  properties:
                    access:
                      description: 'What the user may do in the database. Default: `owner`. One of owner, readWrite, readOnly, granted, in any case.'
                      maxLength: 32
                      type: string
                      x-kubernetes-validations:
                      - message: 'Unsupported value: must be one of owner, readWrite, readOnly, granted'
                        rule: self.lowerAscii() in ['owner', 'readwrite', 'readonly', 'granted']
                    alsoDatabases:
                      description: |-
                        Further databases in which the user has the same access, such as one for tests. Owners who share a database need
                        the same `database` and `alsoDatabases`.
                      items:
                        maxLength: 63
                        minLength: 1
                        type: string
                      maxItems: 16
                      type: array
                    database:
                      description: Database of the user.
                      maxLength: 63
                      minLength: 1
                      type: string
                    monitor:
                      description: If true, the user sees the queries of all users in all databases, and can end them. Not for an owner.
                      type: boolean
                    name:
                      description: Lower-case letters, digits, `_` and `-`. Part of the name of the generated Secret.
                      maxLength: 32
                      minLength: 1
                      type: string
                      x-kubernetes-validations:
                      - message: 'users: name must be lower-case letters, digits, ''_'' and ''-'', beginning with a letter and ending with a letter or digit'
                        rule: self.matches('^[a-z]([a-z0-9_-]*[a-z0-9])?$')
                      - message: 'users: name must not be postgres, quartet, public, admin or passwords, and not begin with pg_'
                        rule: '!(self in [''postgres'', ''quartet'', ''public'', ''admin'', ''passwords'']) && !self.startsWith(''pg_'')'
                    passwordSecretRef:
                      description: 'Secret with the password. Default: a generated password in the Secret `RESOURCE-USER`.'
                      nullable: true
                      properties:
                        key:
                          default: password
                          description: The key in the Secret that has the value.
                          maxLength: 253
                          minLength: 1
                          type: string
                        name:
                          description: Name of a Secret in the namespace of the resource.
                          maxLength: 253
                          minLength: 1
                          type: string
                      required:
                      - name
                      type: object
                    replication:
                      description: If true, the user may follow the changes of the database with logical replication.
                      type: boolean
                  required:
                  - database
                  - name
                  type: object
                  x-kubernetes-validations:
                  - message: 'users: monitor is not allowed for an owner; set access: readOnly, or add another user'
                    rule: '!has(self.monitor) || !self.monitor || (has(self.access) && self.access.lowerAscii() != ''owner'')'
                maxItems: 32
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              version:
                default: '15'
                description: 'Major version of PostgreSQL: `15`, `17` or `18`. A newer one needs `moves.enabled`.'
                maxLength: 16
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: version must be "15", "17" or "18"
                  rule: self in ['15', '17', '18']
            type: object
            x-kubernetes-validations:
            - message: hibernated cannot change while paused is true; set paused to false first
              rule: '!self.paused || self.hibernated == oldSelf.hibernated'
            - message: restore can be set only when the resource is created; create a new resource
              rule: '!has(self.restore) || has(oldSelf.restore)'
            - message: restore.follow cannot be used with restore.time
              rule: '!has(self.restore) || !has(self.restore.follow) || !has(self.restore.time)'
            - message: restore.follow can become true only when the resource is created; create a new standby
              rule: '!(has(self.restore) && has(self.restore.follow) && self.restore.follow) || (has(oldSelf.restore) && has(oldSelf.restore.follow) && oldSelf.restore.follow)'
            - message: restore.follow cannot be removed from a standby; to promote it, set restore.follow to false
              rule: '!(has(oldSelf.restore) && has(oldSelf.restore.follow) && oldSelf.restore.follow) || (has(self.restore) && has(self.restore.follow))'
            - message: import can be set only when the resource is created; create a new resource
              rule: '!has(self.__import__) || has(oldSelf.__import__)'
            - message: 'storage.size must be at least 512Mi: PostgreSQL needs some of it for its own files'
              rule: quantity(self.storage.size.upperAscii().replace(' ', '').replace('B', '').replace('I', 'i').replace('K', 'k').replace('ki', 'Ki')).compareTo(quantity('512Mi')) >= 0
            - message: 'users: database must be one of databases'
              rule: '!has(self.users) || self.users.all(u, has(self.databases) && self.databases.exists(d, d.name == u.database))'
            - message: 'users: each of alsoDatabases must be one of databases'
              rule: '!has(self.users) || self.users.all(u, !has(u.alsoDatabases) || u.alsoDatabases.all(a, has(self.databases) && self.databases.exists(d, d.name == a)))'
            - message: replication.keepChangeStreams needs replicasPerShard of at least 1
              rule: '!(has(self.replication.keepChangeStreams) && self.replication.keepChangeStreams) || self.replicasPerShard >= 1'
            - message: replication.keepChangeStreams needs version 17 or newer; to upgrade, set version and moves.enabled
              rule: '!(has(self.replication.keepChangeStreams) && self.replication.keepChangeStreams) || self.version != ''15'''
            - message: 'sharding: shard must be less than shards: they are numbered from 0'
              rule: '!has(self.sharding) || self.sharding.all(s, (!has(s.range) || s.range.all(r, r.shard < self.shards)) && (!has(s.list) || s.list.all(l, l.shard < self.shards)))'
            - message: shards is immutable unless moves.enabled is true, which moves the data to new shards
              rule: (has(self.moves) && (self.moves.enabled || has(self.moves.preview) && self.moves.preview)) || (has(oldSelf.moves) && (oldSelf.moves.enabled || has(oldSelf.moves.preview) && oldSelf.moves.preview)) || self.shards == oldSelf.shards
            - message: version is immutable unless moves.enabled is true, which moves the data to new shards
              rule: (has(self.moves) && (self.moves.enabled || has(self.moves.preview) && self.moves.preview)) || (has(oldSelf.moves) && (oldSelf.moves.enabled || has(oldSelf.moves.preview) && oldSelf.moves.preview)) || self.version == oldSelf.version
            - message: 'sharding: the rule of a table is immutable, and the table cannot be removed from the list, unless moves.enabled is true, which moves the data to new shards'
              rule: (has(self.moves) && (self.moves.enabled || has(self.moves.preview) && self.moves.preview)) || (has(oldSelf.moves) && (oldSelf.moves.enabled || has(oldSelf.moves.preview) && oldSelf.moves.preview)) || !has(oldSelf.sharding) || oldSelf.sharding.all(o, has(self.sharding) && o in self.sharding)
          status:
            default:
              conditions:
              - lastTransitionTime: 1970-01-01T00:00:00Z
                message: Not checked yet.
                reason: Unobserved
                status: Unknown
                type: Accepted
              - lastTransitionTime: 1970-01-01T00:00:00Z
                message: Not checked yet.
                reason: Unobserved
                status: Unknown
                type: Progressing
              - lastTransitionTime: 1970-01-01T00:00:00Z
                message: Not checked yet.
                reason: Unobserved
                status: Unknown
                type: Available
              - lastTransitionTime: 1970-01-01T00:00:00Z
                message: Not checked yet.
                reason: Unobserved
                status: Unknown
                type: Degraded
              - lastTransitionTime: 1970-01-01T00:00:00Z
                message: Not checked yet.
                reason: Unobserved
                status: Unknown
                type: Ready
              - lastTransitionTime: 1970-01-01T00:00:00Z
                message: Not checked yet.
                reason: Unobserved
                status: Unknown
                type: LeaderElected
              - lastTransitionTime: 1970-01-01T00:00:00Z
                message: Not checked yet.
                reason: Unobserved
                status: Unknown
                type: MembershipStable
            description: State of the database. Positions are updated every ten seconds at most.
            nullable: true
            properties:
              backups:
                description: The backups that can be restored, newest first. Of more than 1,000, the newest ones and the oldest.
                items:
                  properties:
                    base:
                      description: 'ShardedDatabase: the full backup that this differential backup needs. Absent for a full backup.'
                      nullable: true
                      type: string
                    bytes:
                      description: What this backup added to the bucket.
                      format: int64
                      type: integer
                    completedAt:
                      description: When it was complete.
                      format: date-time
                      type: string
                    name:
                      description: The value for `restore.backup`.
                      type: string
                    restorableUntil:
                      description: |-
                        Only if the archive after this backup has lost an object: the times between this one and the end of the next
                        backup cannot be restored.
                      format: date-time
                      nullable: true
                      type: string
                    startedAt:
                      description: When the backup began.
                      format: date-time
                      type: string
                    verified:
                      description: When its data was read back and checked. Absent until then.
                      format: date-time
                      nullable: true
                      type: string
                  required:
                  - bytes
                  - completedAt
                  - name
                  - startedAt
                  type: object
                type: array
              clusterId:
                description: ID of the group that elects the primaries.
                nullable: true
                type: string
              conditions:
                description: The health of the resource. `Ready` sums it up.
                items:
                  description: Condition contains details for one aspect of the current state of this API Resource.
                  properties:
                    lastTransitionTime:
                      description: lastTransitionTime is the last time the condition transitioned from one status to another. This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: message is a human readable message indicating details about the transition. This may be an empty string.
                      type: string
                    observedGeneration:
                      description: observedGeneration represents the .metadata.generation that the condition was set based upon. For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date with respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: reason contains a programmatic identifier indicating the reason for the condition's last transition. Producers of specific condition types may define expected values and meanings for this field, and whether the values are considered a guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                maxItems: 32
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              formerClusterIds:
                description: IDs of groups that were replaced after routers lost their volumes, the latest first.
                items:
                  type: string
                type: array
              import:
                description: The progress of `spec.import`.
                nullable: true
                properties:
                  completedAt:
                    description: When the import was done. The Secret is not needed afterwards.
                    format: date-time
                    nullable: true
                    type: string
                  copiedBytes:
                    default: 0
                    description: The size of the data that has arrived.
                    format: int64
                    type: integer
                  differences:
                    description: What is not carried over from the source. The list stays after the import is done.
                    items:
                      description: Something that is different or missing in the copy.
                      properties:
                        blocking:
                          default: false
                          description: If true, it would show or lose rows, and `import.finish` waits until `import.accept` has the name.
                          type: boolean
                        message:
                          default: ''
                          description: What differs, and what you can do.
                          maxLength: 1024
                          type: string
                        name:
                          default: ''
                          description: '`KIND/OBJECT`, such as `setting/datestyle`.'
                          maxLength: 256
                          type: string
                      type: object
                    maxItems: 256
                    type: array
                  lagMs:
                    description: All older writes of the source have arrived. Missing until all tables are copied.
                    format: int64
                    nullable: true
                    type: integer
                  phase:
                    default: ''
                    description: Checking, Preparing, Copying, Following, Comparing, Finishing or Done. Or Blocked, Failed or Canceled.
                    type: string
                  sourceWalBytes:
                    description: 'ShardedDatabase: the WAL that the source keeps for the import.'
                    format: int64
                    nullable: true
                    type: integer
                  summary:
                    default: ''
                    description: The phase, the bytes and the lag.
                    type: string
                  totalBytes:
                    default: 0
                    description: An estimate of the size of all data.
                    format: int64
                    type: integer
                type: object
              lastBackupAttempt:
                description: The backup that was started last.
                nullable: true
                properties:
                  endedAt:
                    description: Absent while it runs.
                    format: date-time
                    nullable: true
                    type: string
                  error:
                    description: Why the last of them failed.
                    nullable: true
                    type: string
                  failures:
                    default: 0
                    description: Failed attempts since the last complete backup.
                    format: int32
                    type: integer
                  member:
                    description: Ordinal of the member that takes it.
                    format: int32
                    type: integer
                  name:
                    description: Name of the backup. `backups` lists it when it is complete.
                    type: string
                  request:
                    description: The value that the annotation `quartet.dev/backup` had.
                    nullable: true
                    type: string
                  revision:
                    description: Identifies the settings that it used.
                    type: string
                required:
                - member
                - name
                - revision
                type: object
              memberSummary:
                description: 'Ready pods of all pods: `7/7`.'
                nullable: true
                type: string
              move:
                description: The move that is under way.
                nullable: true
                properties:
                  canceled:
                    default: false
                    description: The spec no longer asks for it.
                    type: boolean
                  copiedBytes:
                    default: 0
                    description: How much of `totalBytes` is copied.
                    format: int64
                    type: integer
                  lagMs:
                    description: The new shards have all writes that are older. Missing until all tables are copied.
                    format: int64
                    nullable: true
                    type: integer
                  phase:
                    default: ''
                    description: Checking, Creating, Preparing, Copying, Comparing, Switching, Switched or Finishing. Or Preview, Blocked or Failed.
                    type: string
                  preview:
                    description: What the move would do. Each list has at most 64 entries.
                    nullable: true
                    properties:
                      checkedAt:
                        description: When the databases were last checked. Until the first check, `obstacles`, `refusedCode` and `tables` are not known.
                        format: date-time
                        nullable: true
                        type: string
                      obstacles:
                        default: []
                        description: What would block the move, and what to do about it.
                        items:
                          type: string
                        type: array
                      plannedStatements:
                        default: 0
                        description: How many executed statements the routers have planned under the new rules since they started.
                        format: int64
                        type: integer
                      refusedCode:
                        default: []
                        description: Functions, procedures and triggers that the new shards would refuse.
                        items:
                          type: string
                        type: array
                      skippedStatements:
                        default: 0
                        description: How many they have not planned, because of their limits on memory and time.
                        format: int64
                        type: integer
                      statements:
                        default: []
                        description: Statements of clients that would be refused, or would need all shards.
                        items:
                          properties:
                            count:
                              description: How often it ran.
                              format: int64
                              type: integer
                            database:
                              description: The database that the statement ran in.
                              type: string
                            refusal:
                              description: Why it would be refused. Missing if it would run, but on all shards.
                              nullable: true
                              type: string
                            text:
                              description: The statement without its values and comments.
                              type: string
                          required:
                          - count
                          - database
                          - text
                          type: object
                        type: array
                      tables:
                        default: []
                        description: The sharded tables, largest first.
                        items:
                          properties:
                            database:
                              description: The database that has the table.
                              type: string
                            rows:
                              description: The rows on each new shard. Large tables are sampled.
                              items:
                                format: int64
                                type: integer
                              type: array
                            table:
                              description: Name of the table.
                              type: string
                          required:
                          - database
                          - rows
                          - table
                          type: object
                        type: array
                    type: object
                  summary:
                    default: ''
                    description: The phase, the bytes and the lag.
                    type: string
                  to:
                    description: The shards that the data moves to.
                    properties:
                      generation:
                        description: 0 for `NAME-shard-N`, 1 for `NAME-g1-N`, and so on.
                        format: int32
                        type: integer
                      image:
                        default: ''
                        description: Empty for the operator's setting.
                        type: string
                      referenceTables:
                        default: []
                        description: Tables that each of these shards has whole.
                        items:
                          type: string
                        type: array
                      sharding:
                        default: []
                        description: How these shards divide the rows of tables.
                        items:
                          description: Distribution of a table over the shards.
                          properties:
                            column:
                              description: The column whose value, the shard key, decides the shard of a row.
                              maxLength: 63
                              minLength: 1
                              type: string
                            hash:
                              description: Evenly, by a hash.
                              nullable: true
                              type: object
                            list:
                              description: Distributes the rows by lists of values.
                              items:
                                properties:
                                  shard:
                                    description: Number of the shard, from 0.
                                    format: int32
                                    maximum: 15.0
                                    minimum: 0.0
                                    type: integer
                                  values:
                                    description: 'The keys on this shard: whole numbers or text.'
                                    items:
                                      maxLength: 256
                                      x-kubernetes-int-or-string: true
                                    maxItems: 256
                                    minItems: 1
                                    type: array
                                required:
                                - shard
                                - values
                                type: object
                              maxItems: 64
                              minItems: 1
                              nullable: true
                              type: array
                            range:
                              description: Distributes the rows by ranges of whole numbers.
                              items:
                                description: The keys from `from` up to, but not including, `to`. A missing end is open.
                                properties:
                                  from:
                                    description: 'The lowest key of the range. Default: no lower end.'
                                    format: int64
                                    nullable: true
                                    type: integer
                                  shard:
                                    description: Number of the shard, from 0.
                                    format: int32
                                    maximum: 15.0
                                    minimum: 0.0
                                    type: integer
                                  to:
                                    description: 'The first key above the range. Default: no upper end.'
                                    format: int64
                                    nullable: true
                                    type: integer
                                required:
                                - shard
                                type: object
                                x-kubernetes-validations:
                                - message: 'sharding: range: from must be less than to, which is exclusive'
                                  rule: '!has(self.from) || !has(self.to) || self.from < self.to'
                              maxItems: 256
                              minItems: 1
                              nullable: true
                              type: array
                            table:
                              description: Name of the table, with or without its schema.
                              maxLength: 127
                              minLength: 1
                              type: string
                          required:
                          - column
                          - table
                          type: object
                          x-kubernetes-validations:
                          - message: 'sharding: exactly one of range, list and hash must be given for each table'
                            rule: '(has(self.range) ? 1 : 0) + (has(self.list) ? 1 : 0) + (has(self.hash) ? 1 : 0) == 1'
                        maxItems: 64
                        type: array
                      shards:
                        description: Number of shards.
                        format: int32
                        type: integer
                      version:
                        description: Major version of PostgreSQL.
                        type: string
                    required:
                    - generation
                    - shards
                    - version
                    type: object
                  totalBytes:
                    default: 0
                    description: An estimate.
                    format: int64
                    type: integer
                required:
                - to
                type: object
              observedGeneration:
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              operation:
                description: The current operation.
                nullable: true
                properties:
                  cluster:
                    description: ID of the new cluster.
                    nullable: true
                    type: string
                  from:
                    description: Number of members before the operation.
                    format: int32
                    nullable: true
                    type: integer
                  id:
                    description: ID of this operation.
                    type: string
                  kind:
                    description: What the operation does.
                    enum:
                    - Found
                    - Replace
                    - Grow
                    - Shrink
                    - Demote
                    - Reset
                    - Restart
                    - Recover
                    type: string
                  members:
                    description: The members that the operation concerns.
                    items:
                      description: A member that an operation concerns, as it was when the operation was recorded.
                      properties:
                        incarnation:
                          description: ID of the member's volume.
                          nullable: true
                          type: string
                        ordinal:
                          description: The number at the end of the pod's name.
                          format: int32
                          type: integer
                        uid:
                          description: UID of the pod or volume that is to be deleted.
                          nullable: true
                          type: string
                      required:
                      - ordinal
                      type: object
                    maxItems: 32
                    type: array
                  startedAt:
                    description: When the operation began.
                    format: date-time
                    nullable: true
                    type: string
                  to:
                    description: Number of members after the operation.
                    format: int32
                    nullable: true
                    type: integer
                required:
                - id
                - kind
                type: object
              outages:
                description: What is out of service now. The events about its beginning and its end are made from this.
                items:
                  properties:
                    cause:
                      description: Absent in the first ten seconds. For a primary, absent if it has left as planned.
                      nullable: true
                      type: string
                    of:
                      description: 'What is missing: the service for clients, a member, or a primary.'
                      enum:
                      - Service
                      - Member
                      - Primary
                      type: string
                    pod:
                      description: The member, or the last primary.
                      nullable: true
                      type: string
                    since:
                      description: When the operator noticed it.
                      format: date-time
                      type: string
                  required:
                  - of
                  - since
                  type: object
                type: array
              positionsAt:
                description: Time of the last update of the positions.
                format: date-time
                nullable: true
                type: string
              primaries:
                description: 'Shards with a primary, of all shards: `2/2`.'
                nullable: true
                type: string
              problem:
                description: The reason of the condition `Degraded`, while that is True.
                type: string
              progress:
                description: Long work that runs now. Its amounts are updated twice a minute.
                items:
                  properties:
                    bytes:
                      description: How much is done, if that is known.
                      format: int64
                      nullable: true
                      type: integer
                    pod:
                      description: Name of the pod.
                      type: string
                    startedAt:
                      description: When this attempt began.
                      format: date-time
                      type: string
                    task:
                      description: What the pod does.
                      enum:
                      - Backup
                      - Restore
                      - Replay
                      - Copy
                      type: string
                    totalBytes:
                      description: An estimate of the whole, if there is one.
                      format: int64
                      nullable: true
                      type: integer
                    updatedAt:
                      description: When this entry last changed.
                      format: date-time
                      type: string
                  required:
                  - pod
                  - startedAt
                  - task
                  - updatedAt
                  type: object
                type: array
              readyReplicas:
                default: 0
                description: Number of ready pods.
                format: int32
                type: integer
              replicas:
                default: 0
                description: 'Number of pods: routers and instances.'
                format: int32
                type: integer
              restorableUntil:
                description: 'GaleraCluster and ShardedDatabase: the latest time that can be restored.'
                format: date-time
                nullable: true
                type: string
              restore:
                description: Recorded before any volume is created.
                nullable: true
                properties:
                  backup:
                    description: The backup that was chosen. It does not change afterwards.
                    nullable: true
                    type: string
                  chosenAt:
                    description: When the operator chose the backup.
                    format: date-time
                    nullable: true
                    type: string
                  completedAt:
                    description: When all data was restored.
                    format: date-time
                    nullable: true
                    type: string
                  highestReplayedUntil:
                    description: 'Of a standby: the highest `replayedUntil` so far. After the loss of volumes, a promotion waits until it is reached again.'
                    format: date-time
                    nullable: true
                    type: string
                  point:
                    description: |-
                      GaleraCluster and ShardedDatabase: the time whose data is restored. With one shard, this is `spec.restore.time`.
                      Otherwise it is the restore point that was chosen.
                    nullable: true
                    type: string
                  promotedAt:
                    description: When the promotion of the standby began.
                    format: date-time
                    nullable: true
                    type: string
                  replayedUntil:
                    description: 'Of a standby: the time in the source''s history that a promotion would reach, or has reached.'
                    format: date-time
                    nullable: true
                    type: string
                  standby:
                    description: True if the resource was created as a standby.
                    type: boolean
                  startedAt:
                    description: When the restore began.
                    format: date-time
                    type: string
                required:
                - startedAt
                type: object
              retired:
                description: Shards that no longer run, and whose volumes still exist.
                items:
                  properties:
                    generation:
                      description: The generation that these shards belong to.
                      format: int32
                      type: integer
                    servedUntil:
                      description: Missing for the shards of a canceled move.
                      format: date-time
                      nullable: true
                      type: string
                    shards:
                      description: Number of shards.
                      format: int32
                      type: integer
                  required:
                  - generation
                  - shards
                  type: object
                type: array
              serving:
                description: The shards that serve. They differ from the spec until a move is complete.
                nullable: true
                properties:
                  generation:
                    description: 0 for `NAME-shard-N`, 1 for `NAME-g1-N`, and so on.
                    format: int32
                    type: integer
                  image:
                    default: ''
                    description: Empty for the operator's setting.
                    type: string
                  referenceTables:
                    default: []
                    description: Tables that each of these shards has whole.
                    items:
                      type: string
                    type: array
                  sharding:
                    default: []
                    description: How these shards divide the rows of tables.
                    items:
                      description: Distribution of a table over the shards.
                      properties:
                        column:
                          description: The column whose value, the shard key, decides the shard of a row.
                          maxLength: 63
                          minLength: 1
                          type: string
                        hash:
                          description: Evenly, by a hash.
                          nullable: true
                          type: object
                        list:
                          description: Distributes the rows by lists of values.
                          items:
                            properties:
                              shard:
                                description: Number of the shard, from 0.
                                format: int32
                                maximum: 15.0
                                minimum: 0.0
                                type: integer
                              values:
                                description: 'The keys on this shard: whole numbers or text.'
                                items:
                                  maxLength: 256
                                  x-kubernetes-int-or-string: true
                                maxItems: 256
                                minItems: 1
                                type: array
                            required:
                            - shard
                            - values
                            type: object
                          maxItems: 64
                          minItems: 1
                          nullable: true
                          type: array
                        range:
                          description: Distributes the rows by ranges of whole numbers.
                          items:
                            description: The keys from `from` up to, but not including, `to`. A missing end is open.
                            properties:
                              from:
                                description: 'The lowest key of the range. Default: no lower end.'
                                format: int64
                                nullable: true
                                type: integer
                              shard:
                                description: Number of the shard, from 0.
                                format: int32
                                maximum: 15.0
                                minimum: 0.0
                                type: integer
                              to:
                                description: 'The first key above the range. Default: no upper end.'
                                format: int64
                                nullable: true
                                type: integer
                            required:
                            - shard
                            type: object
                            x-kubernetes-validations:
                            - message: 'sharding: range: from must be less than to, which is exclusive'
                              rule: '!has(self.from) || !has(self.to) || self.from < self.to'
                          maxItems: 256
                          minItems: 1
                          nullable: true
                          type: array
                        table:
                          description: Name of the table, with or without its schema.
                          maxLength: 127
                          minLength: 1
                          type: string
                      required:
                      - column
                      - table
                      type: object
                      x-kubernetes-validations:
                      - message: 'sharding: exactly one of range, list and hash must be given for each table'
                        rule: '(has(self.range) ? 1 : 0) + (has(self.list) ? 1 : 0) + (has(self.hash) ? 1 : 0) == 1'
                    maxItems: 64
                    type: array
                  shards:
                    description: Number of shards.
                    format: int32
                    type: integer
                  version:
                    description: Major version of PostgreSQL.
                    type: string
                required:
                - generation
                - shards
                - version
                type: object
              shards:
                description: The shards that serve clients.
                items:
                  properties:
                    instances:
                      description: The PostgreSQL servers of the shard.
                      items:
                        properties:
                          host:
                            description: Node that the pod runs on.
                            nullable: true
                            type: string
                          lagBytes:
                            description: Replication lag in bytes.
                            format: int64
                            nullable: true
                            type: integer
                          lastFailure:
                            description: The member's last crash, failed start or outage. It stays when the member has recovered.
                            nullable: true
                            properties:
                              at:
                                description: When it happened.
                                format: date-time
                                type: string
                              message:
                                description: What happened.
                                type: string
                            required:
                            - at
                            - message
                            type: object
                          name:
                            description: '`store-shard-0-1`.'
                            type: string
                          receivedLsn:
                            description: End of the WAL that the instance has.
                            nullable: true
                            type: string
                          replayLagBytes:
                            description: Bytes of the primary's WAL that the instance has not replayed yet. It replays them before it can become the primary.
                            format: int64
                            nullable: true
                            type: integer
                          replayedLsn:
                            description: End of the WAL that its queries see.
                            nullable: true
                            type: string
                          role:
                            description: What the instance does in its shard.
                            enum:
                            - Primary
                            - Replica
                            - Joining
                            - Down
                            type: string
                          volumeUsedPercent:
                            description: How full its volume is. Changes of less than 3 points are not written.
                            format: int32
                            nullable: true
                            type: integer
                        required:
                        - name
                        - role
                        type: object
                      maxItems: 8
                      type: array
                    lastPrimaryChange:
                      description: The last time that another pod became the primary.
                      nullable: true
                      properties:
                        at:
                          description: When the operator saw the new primary.
                          format: date-time
                          type: string
                        from:
                          description: The former primary.
                          type: string
                        planned:
                          description: True for a switchover, false for a failover.
                          type: boolean
                        to:
                          description: The new primary.
                          type: string
                      required:
                      - at
                      - from
                      - planned
                      - to
                      type: object
                    name:
                      description: '`store-shard-0`.'
                      type: string
                    primary:
                      description: The pod that accepts writes. Absent while there is none.
                      nullable: true
                      type: string
                    term:
                      default: 0
                      description: Increases with every new primary.
                      format: int64
                      type: integer
                  required:
                  - name
                  type: object
                maxItems: 16
                type: array
              tls:
                description: Absent while TLS is off.
                nullable: true
                properties:
                  ca:
                    description: The CAs for clients, as in the Secret `NAME-ca`. Absent until all members accept TLS.
                    nullable: true
                    type: string
                  expiresAt:
                    description: When the certificate that clients see expires.
                    format: date-time
                    nullable: true
                    type: string
                  mode:
                    description: '`enabled` or `required`; `accept` or `connect` while TLS is being turned on or off.'
                    type: string
                required:
                - mode
                type: object
              topologyMembers:
                default: 0
                description: Number of routers that elect the primaries.
                format: int32
                type: integer
              version:
                description: Version of PostgreSQL. During an upgrade, the oldest one.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: ShardedDatabase
        type: object
        x-kubernetes-validations:
        - message: metadata.name must have at most 40 characters, because it is part of other names
          rule: self.metadata.name.size() <= 40
        - message: 'metadata.name must be a DNS label: lower-case letters, digits and ''-'', beginning with a letter'
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')
        - message: 'storage.size may not shrink: only the current value or a larger one is allowed (1GB is less than 1Gi)'
          rule: quantity(self.spec.storage.size.upperAscii().replace(' ', '').replace('B', '').replace('I', 'i').replace('K', 'k').replace('ki', 'Ki')).compareTo(quantity(oldSelf.spec.storage.size.upperAscii().replace(' ', '').replace('B', '').replace('I', 'i').replace('K', 'k').replace('ki', 'Ki'))) >= 0 || (has(oldSelf.status) && has(oldSelf.status.conditions) && oldSelf.status.conditions.exists(c, c.type == 'Accepted' && c.status == 'False')) || (has(oldSelf.status) && has(oldSelf.status.conditions) && oldSelf.status.conditions.exists(c, c.reason == 'ResizingVolumes'))
        - message: restore.backup and restore.time cannot change after the backup was chosen; delete this resource and its volumes, and create it again
          rule: '!has(oldSelf.status) || !has(oldSelf.status.restore) || !has(oldSelf.status.restore.backup) || has(oldSelf.status.restore.standby) || has(oldSelf.status.restore.completedAt) || !has(self.spec.restore) || !has(oldSelf.spec.restore) || (self.spec.restore.backup == oldSelf.spec.restore.backup && (has(self.spec.restore.time) ? has(oldSelf.spec.restore.time) && self.spec.restore.time == oldSelf.spec.restore.time : !has(oldSelf.spec.restore.time)))'
    served: true
    storage: true
    subresources:
      status: {}
