-- Port 15021: Envoy calls itself ready even if it rejected its first configuration. This holds the answer back until
-- it has all the clusters and listeners that generate/readiness.py announces, beside its STATIC ones.
local is_configured = false

local function ask(handle, path)
  local _, body = handle:httpCall("admin", {[":method"] = "GET", [":path"] = path, [":authority"] = "admin"}, "", 2500)
  return body or ""
end

local function problem(handle)
  local stats = ask(handle, "/stats?usedonly&filter=_manager")
  local function stat(name) return tonumber(stats:match(name .. ": (%d+)") or 0) end
  local clusters, listeners = ask(handle, "/runtime"):match("clusters=(%d+);listeners=(%d+)")
  if clusters and stat("active_clusters") >= clusters + STATIC.clusters
    and stat("total_listeners_active") >= listeners + STATIC.listeners then return end
  return stat("cds.update_rejected") + stat("lds.update_rejected") > 0 and "was rejected" or "is incomplete"
end

function envoy_on_request(handle)
  if is_configured then return end
  local found = problem(handle)
  if found then
    handle:respond({[":status"] = "503"}, "the proxy's configuration " .. found .. "; see 'sextant mesh proxy-status'\n")
  end
  is_configured = true
end
