# Health checks for Argo CD:
#   kubectl -n argocd patch configmap argocd-cm --type merge --patch-file argocd-cm.yaml
data:
  resource.customizations.health.quartet.dev_SyncCluster: &check |
    local status, conditions = obj.status or {}, {}
    for _, condition in ipairs(status.conditions or {}) do
      conditions[condition.type] = condition
    end
    local function holds(name)
      return conditions[name] ~= nil and conditions[name].status == "True"
    end
    local function health(word, condition)
      return {status = word, message = condition.reason .. ": " .. condition.message}
    end
    local ready = conditions.Ready
    local problem = holds("Degraded") and conditions.Degraded.reason
    if problem == "Unauthenticated" then
      -- The resource works as it did before the upgrade, so it must not hold up a sync.
      problem = false
    end
    if ready == nil or status.observedGeneration ~= obj.metadata.generation then
      return {status = "Progressing", message = "Waiting for the operator"}
    elseif holds("Stalled") then
      return health("Degraded", conditions.Stalled)
    elseif ready.reason == "Paused" or ready.reason == "Hibernated" then
      return health("Suspended", ready)
    elseif ready.reason == "SecretNotFound" then
      -- The Secret may still arrive. If it does not, the resource becomes Stalled.
      return health("Progressing", ready)
    elseif problem == "VolumeFailing" or problem == "DataDamaged" then
      -- These need a person, also while a change is in progress.
      return health("Degraded", conditions.Degraded)
    elseif problem == "TablesNotReplicated" and holds("Ready") then
      -- The migration that repairs the tables may be in a later wave.
      return health("Healthy", conditions.Degraded)
    elseif problem == "MembersUnready" and ready.reason == problem and holds("Available") then
      return health("Progressing", ready)
    elseif problem and not holds("Progressing") then
      return health("Degraded", conditions.Degraded)
    elseif holds("Ready") then
      return health("Healthy", ready)
    end
    return health("Progressing", ready)
  resource.customizations.health.quartet.dev_StorageCluster: *check
  resource.customizations.health.quartet.dev_GaleraCluster: *check
  resource.customizations.health.quartet.dev_ShardedDatabase: *check
