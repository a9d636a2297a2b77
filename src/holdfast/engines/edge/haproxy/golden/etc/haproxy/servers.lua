-- Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
-- Handling of application servers that HAProxy's configuration cannot express. Times are in milliseconds.
local EDGES, HEALTH_PORT = { "10.77.0.11", "10.77.0.12", "10.77.0.13", }, 7902

-- Idle edge hosts check rarely, so they are notified when the health of a local application changes.
local function notify_edge(address)
  local link = core.tcp()
  link:settimeout(1)
  if link:connect(address, HEALTH_PORT) then
    link:send("GET /changed HTTP/1.0\r\n\r\n")
    link:receive()
  end
  link:close()
end

core.event_sub({ "SERVER_STATE" }, function(_, server)
  if server.proxy_name:find("^here_") or server.proxy_name:find("^hang_") then
    for _, address in ipairs(EDGES) do
      core.register_task(notify_edge, address)
    end
  end
end)

-- A drain is a file, so that it survives a reload.
local MARKS = "/edge/drained/"
-- During a release, each server that has been changed has a file here with the name of its release.
local RELEASES = "/edge/releases/"
-- Hosts are checked at full rate while a request is in flight, and for AWAKE_MS after a request or any change.
local AWAKE_MS, POLL_MS = 1000, 50
-- Otherwise checks are enabled every REST_MS, for just over one check interval.
local REST_MS, CHECK_WINDOW_MS = 2000, 110

local hosts, servers = {}, {}
local is_awake, awake_until_ms = false, 0

core.register_init(function()
  for farm, backend in pairs(core.backends) do
    for name, server in pairs(backend.servers) do
      if farm:find("^host_") then
        hosts[name] = { server = server, variable = "proc.unwell_" .. name:gsub("-", "_") }
      elseif farm:find("^web_") then
        local host = server:tracking():get_name()
        servers[#servers + 1] = { server = server, name = name, host = host, application = farm:sub(5), out = false }
      end
    end
  end
end)

local function now_ms()
  local now = core.now()
  return now.sec * 1000 + now.usec // 1000
end

local function file_exists(path)
  local file = io.open(path)
  if file then
    file:close()
  end
  return file ~= nil
end

-- Drain or undrain servers, and close sessions on hung ones. Returns whether any request is in flight.
local function update_servers()
  for _, host in pairs(hosts) do
    local stats = host.server:get_stats()
    host.is_down = stats.status:find("^DOWN") ~= nil
    -- If only that host's balancer is down, requests in flight continue.
    host.is_silent = host.is_down and (stats.check_status or ""):find("TOUT") ~= nil
    host.unwell = core.get_var(host.variable) or ""
  end
  local in_use, busy = {}, {}
  for _, entry in ipairs(servers) do
    local host = hosts[entry.host]
    local out = host.unwell:find(" " .. entry.application .. ":", 1, true) ~= nil or file_exists(MARKS .. entry.name)
    -- The backup servers of a single instance stay in use: they hold its requests.
    if out ~= entry.out and not entry.name:find(":backup$") then
      entry.out = out
      entry.server[out and "set_maint" or "set_ready"](entry.server)
    end
    in_use[entry.application] = in_use[entry.application] or not (out or host.is_down)
    if entry.server:get_cur_sess() > 0 then
      busy[#busy + 1] = entry
    end
  end
  -- Only if another server can take the requests. Repeated, because shut_sess misses sessions that are just opening.
  for _, entry in ipairs(busy) do
    local host = hosts[entry.host]
    if in_use[entry.application] and (host.is_silent or host.unwell:find(" " .. entry.application .. ":hangs", 1, true)) then
      entry.server:shut_sess()
    end
  end
  return #busy > 0
end

local function watch()
  repeat
    core.msleep(POLL_MS)
  until not update_servers() and now_ms() >= awake_until_ms
  for _, host in pairs(hosts) do
    host.server:check_disable()
  end
  -- Last: HAProxy may interrupt this function, and a request in between must not find the checks resumed for it.
  is_awake = false
end

local function wake(for_ms)
  awake_until_ms = math.max(awake_until_ms, now_ms() + for_ms)
  if not is_awake then
    is_awake = true
    core.register_task(watch)
    for _, host in pairs(hosts) do
      host.server:check_enable()
    end
    update_servers()
  end
end

core.register_action("wake", { "http-req" }, function()
  wake(AWAKE_MS)
end)

local function release_of(name)
  local file = io.open(RELEASES .. name)
  if not file then
    return ""
  end
  local release = file:read("a")
  file:close()
  return release
end

core.register_action("find_other_release", { "http-res" }, function(txn)
  local application, release = txn:get_var("txn.application"), release_of(txn.sf:srv_name())
  for _, entry in ipairs(servers) do
    local is_in_use = not (entry.out or hosts[entry.host].is_down or entry.name:find(":backup$"))
    if entry.application == application and is_in_use and release_of(entry.name) ~= release then
      txn:set_var("txn.other_host", entry.host)
    end
  end
end)

core.event_sub({ "SERVER_CHECK" }, function(_, server)
  if server.proxy_name:find("^host_") then
    wake(AWAKE_MS)
  end
end)

core.register_task(function()
  while true do
    wake(CHECK_WINDOW_MS)
    core.msleep(REST_MS)
  end
end)
