-- Port 15090: expands the tags that generate/stats.py records to Istio's standard labels.
-- OWN is this workload's peer metadata.
local FIELDS = {"workload", "workload_namespace", "canonical_service", "canonical_revision", "app", "version"}

local function split(text)
  local parts = {}
  for part in ((text or "") .. ";"):gmatch("([^;]*);") do parts[#parts + 1] = part end
  return parts
end

local function describe(labels, side, text, principal)
  local values = split(text)
  for index, field in ipairs(FIELDS) do labels[side .. field] = values[index] or "" end
  labels[side .. "cluster"] = values[2] and "Kubernetes" or ""
  labels[side .. "canonical_revision"] = values[4] or "latest"
  labels[side .. "workload_namespace"] = values[2] or (principal or ""):match("/ns/([^/]+)") or ""
end

local function expand(text, is_tcp)
  local tags, labels, pairs_of = {}, {}, {}
  -- An escaped quote is hidden while the values are split, and restored at the end.
  for name, value in text:gsub("\\(.)", {['"'] = "\\\1"}):gmatch('([%w_]+)="([^"]*)"') do tags[name] = value end
  local is_server, cluster = tags.reporter == "destination", tags.upstream_cluster or ""
  describe(labels, "source_", is_server and tags.mesh_peer or OWN, tags.source_principal)
  describe(labels, "destination_", is_server and OWN or tags.mesh_peer, tags.destination_principal)
  local service = split(tags.mesh_service)
  if is_server and service[1] == "" then service[1] = labels.destination_canonical_service end
  -- REGISTRY_ONLY answers 502 without choosing a cluster.
  if cluster == "" and tags.response_code == "502" then cluster = "BlackHoleCluster" end
  labels.destination_service = service[1]
  labels.destination_service_name = service[2] or cluster:match("^%a+Cluster") or service[1]
  labels.destination_service_namespace = service[3] or labels.destination_workload_namespace
  labels.request_protocol = is_tcp and "tcp" or (tags.grpc_response_status or "") ~= "" and "grpc" or "http"
  labels.connection_security_policy = not is_server and "" or tags.source_principal ~= "" and "mutual_tls" or "none"
  local edits = tags.mesh_edits or ""
  tags.mesh_peer, tags.mesh_service, tags.mesh_edits = nil, nil, nil
  for name, value in pairs(tags) do labels[name] = value end
  local edited = {}
  for name, source in edits:gmatch("([%w_]+)=([%w_]*)") do edited[name] = source ~= "" and (labels[source] or "") end
  for name, value in pairs(edited) do labels[name] = value or nil end
  for name, value in pairs(labels) do
    if value == "" and name ~= "grpc_response_status" and name ~= "upstream_cluster" then value = "unknown" end
    pairs_of[#pairs_of + 1] = name .. '="' .. value .. '"'
  end
  table.sort(pairs_of)
  return (table.concat(pairs_of, ","):gsub("\1", '"'))
end

-- Returns Istio's name and labels for a counter of the RBAC filters, and its value; nothing for another line.
-- Envoy's default tags have cut the filter's stat prefix, such as inbound_0.0.0.0_80, at its first dot.
local function authorization(line)
  if not (line:find("allowed{", 1, true) or line:find("denied{", 1, true)) then return end
  local name, stat, value = "tcp", line:match('^envoy_([%w_]+){envoy_rbac_prefix="tcp"[^}]*} (%S+)')
  if not stat then
    local rest, start
    rest, stat, start, value = line:match('^envoy_http([%d_]*)_rbac_([%w_]+){[%w_]+="([%w_]+)"} (%S+)')
    if not stat then return end
    name = "http_" .. start .. rest
  end
  local action, result = stat:match("^istio_dry_run_(%a+)__shadow_(%a+)$")
  local labels = action and 'authz_dry_run_action="' .. action .. '",authz_dry_run_result="' .. result .. '"'
    or stat:find("^%a+$") and 'authz_enforce_result="' .. stat .. '"'
  if labels then return "envoy_" .. name .. "_rbac", labels, value end
end

-- Istio's labels for Envoy's own metrics. Envoy has each with the prefix envoy_.
local ISTIO_LABELS = {cluster_name = true, http_conn_manager_prefix = true, listener_address = true, tcp_prefix = true,
  response_code = true, response_code_class = true}
local COPIED = {upstream = true, outlier = true, circuit = true, membership = true}
-- Envoy cuts a cluster's name at its first dot, and puts the rest into the metric's name. These are the rests by start.
local cluster_rests = {}

function envoy_on_request(handle)
  local request = {[":method"] = "GET", [":authority"] = "admin", [":path"] = "/stats?filter=membership_total"}
  local _, body = handle:httpCall("admin", request, nil, 5000)
  cluster_rests = {}
  for start, rest in ("\n" .. (body or "")):gmatch("\ncluster%.([^.]+)(%.%S+)%.membership_total:") do
    cluster_rests[start] = cluster_rests[start] or {}
    cluster_rests[start][rest] = "envoy_cluster" .. rest:gsub("%W", "_") .. "_"
  end
end

local function istio_label(name, value)
  return name .. '="' .. value .. (name == "response_code_class" and 'xx"' or '"')
end

local function with_istio_labels(line)
  return (line:gsub('envoy_([%w_]+)="([^"]*)"', function(name, value)
    if ISTIO_LABELS[name] then return "envoy_" .. name .. '="' .. value .. '",' .. istio_label(name, value) end
  end))
end

-- Returns a series of a cluster with dots in its name as Istio has it, with the whole name in the label.
local function with_whole_name(line)
  local start = line:match('envoy_cluster_name="([^"]*)"')
  for rest, prefix in pairs(cluster_rests[start] or {}) do
    if line:sub(1, #prefix) == prefix and COPIED[line:match("^%a+", #prefix + 1)] then
      local series = line:sub(#prefix + 1):gsub("^upstream_rq_xx", "upstream_rq")
      return "envoy_cluster_" .. series:gsub('envoy_([%w_]+)="([^"]*)"', function(name, value)
        return istio_label(name, name == "cluster_name" and value .. rest or value)
      end)
    end
  end
end

-- The TCP bytes that were last reported. A connection that ends during a scrape is in neither a gauge nor a counter.
local reported_bytes = {}

-- Appends the counters of TCP bytes to lines. Each sample is Envoy's counter, or the gauge of an open connection.
local function add_tcp_bytes(lines, samples)
  local families, expanded = {}, {}
  for _, sample in ipairs(samples) do
    local name, tags, bytes = sample:match("^envoy_([%w_]+_total)[%w_]*{(.*)} (%S+)")
    tags = tags:gsub('mesh_connection="%d+"', "")
    expanded[tags] = expanded[tags] or expand(tags, true)
    local series = name .. "{" .. expanded[tags] .. "}"
    families[name] = families[name] or {}
    families[name][series] = (families[name][series] or 0) + tonumber(bytes)
  end
  for name, family in pairs(families) do
    lines[#lines + 1] = "# TYPE " .. name .. " counter"
    for series, bytes in pairs(family) do
      reported_bytes[series] = math.max(bytes, reported_bytes[series] or 0)
      lines[#lines + 1] = string.format("%s %.17g", series, reported_bytes[series])
    end
  end
end

function envoy_on_response(handle)
  local body = handle:body()
  if not body then return end
  local lines, totals, expanded, decisions = {}, {}, {}, {}
  local copies, tcp_bytes = {}, {}
  for line in body:getBytes(0, body:length()):gmatch("[^\n]+") do
    local name, tags, value = line:match("^envoy_(istio_[%w_]+){(.*)} (%S+)")
    local family, labels, count = authorization(line)
    if family then
      -- Several of Envoy's families become one, which is written at the end.
      if lines[#lines]:find("^# TYPE") then lines[#lines] = nil end
      decisions[family] = (decisions[family] or "") .. "\n" .. family .. "{" .. labels .. "} " .. count
    elseif name and name:find("^istio_tcp_%a+_bytes_total") then
      if lines[#lines]:find("^# TYPE") then lines[#lines] = nil end
      tcp_bytes[#tcp_bytes + 1] = line
    elseif name then
      local le, is_tcp = tags:match(',le="[^"]*"$') or "", name:find("^istio_tcp_")
      tags = tags:sub(1, #tags - #le)
      local key = (is_tcp and "tcp " or "") .. tags
      expanded[key] = expanded[key] or expand(tags, is_tcp)
      -- Series that differ only in a removed label become one.
      line = name .. "{" .. expanded[key] .. le .. "}"
      if not totals[line] then lines[#lines + 1] = line end
      totals[line] = (totals[line] or 0) + tonumber(value)
    else
      copies[#copies + 1] = with_whole_name(line)
      lines[#lines + 1] = with_istio_labels(line):gsub("^# TYPE envoy_istio_", "# TYPE istio_")
    end
  end
  for index, line in ipairs(lines) do
    if totals[line] then lines[index] = string.format("%s %.17g", line, totals[line]) end
  end
  for family, series in pairs(decisions) do lines[#lines + 1] = "# TYPE " .. family .. " counter" .. series end
  for _, line in ipairs(copies) do lines[#lines + 1] = line end
  add_tcp_bytes(lines, tcp_bytes)
  body:setBytes(table.concat(lines, "\n") .. "\n")
  handle:headers():remove("content-length")
end
