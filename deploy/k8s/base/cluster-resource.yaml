# A BorealCluster is a further cluster on the same storage nodes, a clone or a restored backup. The
# operator copies it to the catalog. The first cluster is defined by the other manifests here.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: borealclusters.boreal.dev
spec:
  group: boreal.dev
  scope: Namespaced
  names:
    kind: BorealCluster
    plural: borealclusters
    singular: borealcluster
    shortNames: [boreal]
  versions:
    - name: v1
      served: true
      storage: true
      subresources:
        status: {}
        scale:
          specReplicasPath: .spec.instances
          statusReplicasPath: .status.instances
          labelSelectorPath: .status.selector
      additionalPrinterColumns:
        - {name: Engine, type: string, jsonPath: .status.engine}
        - {name: Writer, type: string, jsonPath: .status.writer}
        - {name: Readers, type: string, jsonPath: .status.readers}
        - {name: From, type: string, jsonPath: .spec.from.cluster}
        - {name: State, type: string, jsonPath: ".status.conditions[?(@.type=='Ready')].reason"}
        - {name: Like Aurora, type: boolean, priority: 1, jsonPath: .status.likeAurora}
        - {name: Capacity, type: string, priority: 1, jsonPath: .status.capacity}
        - {name: Restorable, type: string, priority: 1, jsonPath: .status.backup.latestRestorableTime}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
      schema:
        openAPIV3Schema:
          type: object
          required: [spec]
          x-kubernetes-validations:
            - rule: self.metadata.name.matches('^[a-z][a-z0-9-]{0,30}$') && self.metadata.name != 'main'
              message: a name has up to 31 letters, digits and dashes; `main` is the first cluster
          properties:
            spec:
              type: object
              x-kubernetes-validations:
                - rule: has(self.from) == has(oldSelf.from) && (!has(self.from) || self.from == oldSelf.from)
                  message: the field `from` cannot be changed; create another cluster
              properties:
                engineVersion:
                  description: >-
                    PostgreSQL's major version. Without it, that of the source or the backup, or
                    else 17. A value such as 18.6+postgis names a build. The image must have it.
                  type: string
                  pattern: '^(16|17|18)(\.[0-9]{1,4}\+postgis)?$'
                  maxLength: 16
                  x-kubernetes-validations:
                    - {rule: self == oldSelf, message: engineVersion cannot be changed}
                engine:
                  description: Without it, the engine of the source or the backup, or else postgres.
                  type: string
                  enum: [postgres, mysql]
                  x-kubernetes-validations:
                    - rule: self == oldSelf
                      message: the field `engine` cannot be changed; create another cluster
                likeAurora:
                  description: >-
                    With false, what Aurora refuses is only logged. Without it, a new cluster has the
                    fleet's default, and a clone or a restore has the setting of its source.
                  type: boolean
                instances:
                  description: The writer and its readers. With 0 the cluster keeps only its data.
                  type: integer
                  minimum: 0
                  maximum: 16
                  default: 1
                capacity:
                  description: Makes the instances serverless, within this range of ACUs (2 GiB and a quarter of a CPU each).
                  type: object
                  required: [min, max]
                  x-kubernetes-validations:
                    - rule: self.min <= self.max
                      message: the field `capacity.min` cannot be above `capacity.max`
                    # `multipleOf: 0.5` would refuse whole numbers.
                    - rule: "[self.min, self.max].all(n, double(int(n * 2.0)) == n * 2.0)"
                      message: a capacity is a multiple of 0.5
                  properties:
                    min: {type: number, minimum: 0, maximum: 384}
                    max: {type: number, minimum: 0.5, maximum: 384}
                pauseAfterSeconds:
                  description: Stops the instances after so long without a session, until the next connection; 0 is never. Without it, 300 if capacity.min is 0.
                  type: integer
                  minimum: 0
                  maximum: 4294967295
                from:
                  description: The source of a clone, or a backup to restore. Without it, a new database.
                  type: object
                  x-kubernetes-validations:
                    - rule: has(self.cluster) != has(self.backup)
                      message: the field `from` has either `cluster` or `backup`
                    - rule: has(self.backup) || !has(self.archive)
                      message: the field `from.archive` needs `from.backup`
                  properties:
                    cluster:
                      description: Its name, or that of a snapshot. The first one is called main.
                      type: string
                    backup:
                      description: The name or the id of a backup, as `boreal backups` lists it.
                      type: string
                    archive:
                      description: The URL of the backup's archive. Without it, this fleet's.
                      type: string
                      pattern: '^[^@?]*$'  # no credentials
                    at:
                      description: As of when ('10 minutes ago', a time, an LSN). Without it, the latest state.
                      type: string
                backupRetentionDays:
                  description: Continuous backup, for so many days; 0 turns it off. Without it, no change.
                  type: integer
                  minimum: 0
                  maximum: 35
                settings:
                  description: The engine's settings.
                  type: object
                  additionalProperties: {type: string}
                resources:
                  description: Of each instance, as in a container. Without them, the first cluster's.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                lastSnapshot:
                  description: The name of a snapshot to take before the cluster is deleted.
                  type: string
            status:
              type: object
              x-kubernetes-preserve-unknown-fields: true
