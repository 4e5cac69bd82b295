-- An Ingress's auth-url, satisfy, known logins and header rules. generate/_ingress_access.py writes each route's context.
-- Envoy lets a request pass when a script fails, so the next filter denies one that is not marked "checked".
local METADATA = "sextant.ingress"
local TIMEOUT_MILLISECONDS = 60000
local OF_THE_CONNECTION = {"connection", "content-length", "expect", "te", "transfer-encoding", "upgrade"}

-- Replaces nginx's variables, as in https://$host/start?rd=$escaped_request_uri.
local function expand(template, handle)
  local headers = handle:headers()
  local authority = headers:get(":authority")
  local own_host = handle:filterContext():get("route").host
  if own_host then -- a service may decide by host, so it never sees an added name under .localhost
    authority = own_host .. (authority:match(":%d+$") or "")
  end
  local scheme = headers:get("x-forwarded-proto")
  local values = {
    host = authority:lower():gsub(":%d*$", ""),
    http_host = authority,
    best_http_host = authority,
    scheme = scheme,
    pass_access_scheme = scheme,
    request_method = headers:get(":method"),
    request_uri = headers:get(":path"),
    escaped_request_uri = headers:get(":path"):gsub("[^%w._~-]", function(c) return ("%%%02X"):format(c:byte()) end),
    remote_addr = handle:streamInfo():downstreamRemoteAddress():match("^%[?(.-)%]?:%d+$"),
  }
  return (template:gsub("%$([%w_]+)", function(name)
    return values[name] or headers:get((name:sub(#"http_" + 1):gsub("_", "-"))) or ""
  end))
end

local function as_list(value)
  return type(value) == "table" and value or {value}
end

local function remove_headers(headers, is_unwanted)
  local names = {}
  for name in pairs(headers) do
    if is_unwanted(name) then names[#names + 1] = name end
  end
  for _, name in ipairs(names) do headers:remove(name) end
end

-- Returns the headers of the service's answer to a request with the client's headers and no body.
local function ask(handle, auth)
  local request = {}
  for name, value in pairs(handle:headers()) do
    if not (name:find("^:") or name:find("^x%-envoy%-") or name:find("_", 1, true)) then
      request[name] = request[name] or {}
      table.insert(request[name], value)
    end
  end
  for name, template in pairs(auth.headers) do
    local value = expand(template, handle)
    request[name] = value ~= "" and value or nil
  end
  for _, name in ipairs(OF_THE_CONNECTION) do request[name] = nil end
  local options = {timeout_ms = TIMEOUT_MILLISECONDS, return_duplicate_headers = true, send_xff = false}
  return (handle:httpCall(auth.cluster, request, nil, options))
end

local function refuse(handle, auth, answer)
  local status = answer[":status"]
  if status == "401" and auth.signin ~= "" then
    handle:respond({[":status"] = "302", location = expand(auth.signin, handle)}, "")
  elseif status == "401" then
    handle:respond({[":status"] = "401", ["www-authenticate"] = answer["www-authenticate"]}, "Unauthorized\n")
  elseif status == "403" then
    handle:respond({[":status"] = "403"}, "Forbidden\n")
  else
    handle:respond({[":status"] = "500"}, "The authentication service has answered " .. status .. ".\n")
  end
end

-- Only the service supplies these headers. CGI and WSGI servers read X_User as X-User.
local function copy_identity(headers, names, answer)
  for _, name in ipairs(names) do
    remove_headers(headers, function(other) return other:gsub("_", "-") == name:gsub("_", "-") end)
    for _, value in ipairs(as_list(answer[name])) do headers:add(name, value) end
  end
end

-- The logins that the control plane has approved, and by ticket those that it is asked about. Only the ticket goes
-- into a request's metadata, which access logs can show.
local MAX_LOGINS, MAX_LOGIN_BYTES = 1024, 2048
local approved, approved_count = {}, 0
local asked, last_ticket = {}, 0

local function is_approved(handle, passwords)
  local header = handle:headers():get("authorization")
  if not (passwords and header) or #header > MAX_LOGIN_BYTES then return false end
  if approved[passwords .. header] then return true end
  last_ticket = last_ticket + 1
  asked[last_ticket] = header
  asked[last_ticket - MAX_LOGINS] = nil
  handle:streamInfo():dynamicMetadata():set(METADATA, "ticket", last_ticket)
  return false
end

local function remember_approval(metadata)
  local ticket = (metadata:get(METADATA) or {}).ticket
  local header = asked[ticket]
  if not header then return end
  asked[ticket] = nil
  local passwords = (metadata:get("envoy.filters.http.ext_authz") or {}).approved_passwords
  if not passwords then return end
  if approved_count == MAX_LOGINS then approved, approved_count = {}, 0 end
  approved[passwords .. header] = true
  approved_count = approved_count + 1
end

function envoy_on_request(handle)
  local context = handle:filterContext():get("route")
  local auth = context.auth
  local metadata = handle:streamInfo():dynamicMetadata()
  local address = metadata:get("envoy.filters.http.rbac") or {}
  local is_admitted = address.ingress_shadow_engine_result == "allowed"
  local identity = {}
  if context.drops_underscores then
    remove_headers(handle:headers(), function(name) return name:find("_", 1, true) end)
  end
  if auth and not is_admitted then
    local answer = ask(handle, auth)
    metadata = handle:streamInfo():dynamicMetadata() -- Envoy invalidates its objects during a call
    if answer["set-cookie"] then metadata:set(METADATA, "cookies", as_list(answer["set-cookie"])) end
    is_admitted = answer[":status"]:find("^2") ~= nil
    if is_admitted then
      identity = answer
    elseif not (context.satisfies_any and context.has_password) then
      return refuse(handle, auth, answer)
    end
  end
  if auth then copy_identity(handle:headers(), auth.copied, identity) end
  metadata:set(METADATA, "satisfied", (context.satisfies_any and is_admitted) or is_approved(handle, context.passwords))
  metadata:set(METADATA, "checked", auth ~= nil)
end

function envoy_on_response(handle)
  remember_approval(handle:streamInfo():dynamicMetadata())
  local cookies = (handle:streamInfo():dynamicMetadata():get(METADATA) or {}).cookies
  if not cookies then return end
  if handle:headers():get(":status") < "400" or handle:filterContext():get("route").auth.always_sets_cookie then
    for _, cookie in ipairs(cookies) do handle:headers():add("set-cookie", cookie) end
  end
end
