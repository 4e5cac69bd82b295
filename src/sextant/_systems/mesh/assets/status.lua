-- Port 15020: guards rewritten probes, merges metrics, and drains the proxy.
-- PORTS has the application's port by probe path, TARGETS its {cluster, path} pairs with metrics, and DRAIN the admin
-- request that the preStop hook stands for.
local function call(handle, cluster, method, path, seconds)
  local request = {[":method"] = method, [":path"] = path, [":authority"] = "localhost", accept = "text/plain;version=0.0.4"}
  local headers, body = handle:httpCall(cluster, request, "", math.floor(seconds * 1000))
  if headers[":status"] == "200" then return body or "", headers["content-type"] or "" end
  handle:logWarn(string.format("%s %s at %s: status %s", method, path, cluster, headers[":status"]))
  return "", ""
end

local function merge(handle)
  -- Each source gets a share of the scrape's time, so one that hangs does not cost the others' metrics.
  local allowed = tonumber(handle:headers():get("x-prometheus-scrape-timeout-seconds") or "") or 10
  local seconds = (allowed >= 0.1 and allowed <= 120 and allowed or 10) * 0.9 / math.max(#TARGETS, 1)
  local parts, format, last = {(call(handle, "envoy-metrics", "GET", "/stats/prometheus", 10))}, "text/plain; version=0.0.4", ""
  for _, target in ipairs(TARGETS) do
    local body, kind = call(handle, target[1], "GET", target[2], seconds)
    if kind:find("^application/openmetrics%-text") then format, last = kind, "# EOF\n" end
    body = body:gsub("# EOF\n?$", "")
    parts[#parts + 1] = (body == "" or body:sub(-1) == "\n") and body or body .. "\n"
  end
  handle:respond({[":status"] = "200", ["content-type"] = format}, table.concat(parts) .. last)
end

function envoy_on_request(handle)
  local body = handle:body()
  if body and body:length() > 0 then handle:respond({[":status"] = "400"}, "") end
  local action = handle:metadata():get("action")
  if action == "merge" then merge(handle) end
  if action == "drain" then call(handle, "admin", "POST", DRAIN, 5) end
  local host, port = (handle:headers():get(":authority") or ""):match("^(.*):15020$"), PORTS[handle:headers():get(":path")]
  if host and port then handle:headers():replace(":authority", host .. ":" .. port) end
end

-- As in Istio, the caller of a probe gets only the status and the first 10 KiB of the body.
function envoy_on_response(handle)
  if handle:metadata():get("action") ~= "probe" then return end
  local headers, names, left = handle:headers(), {}, 10240
  for name in pairs(headers) do names[#names + 1] = name end
  for _, name in ipairs(names) do if name ~= ":status" then headers:remove(name) end end
  -- The kubelet would follow a redirect on this port, in vain.
  if headers:get(":status"):sub(1, 1) == "3" then headers:replace(":status", "200") left = 0 end
  for chunk in handle:bodyChunks() do
    if chunk:length() > left then chunk:setBytes(chunk:getBytes(0, left)) end
    left = left - chunk:length()
  end
end
