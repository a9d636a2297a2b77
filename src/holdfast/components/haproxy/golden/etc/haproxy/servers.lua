-- Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
-- What HAProxy's settings cannot say of application servers. Times are in milliseconds.
local EDGES, HEALTH_PORT = { "10.77.0.11", "10.77.0.12", "10.77.0.13", }, 7902

-- Edge hosts without visitors seldom ask, so they are told when the health of an application here changes.
local function tell(address)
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
      core.register_task(tell, address)
    end
  end
end)

-- A drain is a file, so that it outlives a reload.
local MARKS = "/edge/drained/"
-- Hosts are checked at full rate while a request is under way, and for so long after one or after any change.
local AWAKE_MS, LOOK_MS = 1000, 50
-- Otherwise once in a while, for just over the interval of their checks.
local REST_MS, GLANCE_MS = 2000, 110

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

local function is_there(path)
  local file = io.open(path)
  if file then
    file:close()
  end
  return file ~= nil
end

-- Take servers out of use or put them back, and end requests that wait in vain. Returns whether any is under way.
local function look()
  for _, host in pairs(hosts) do
    local stats = host.server:get_stats()
    host.is_down = stats.status:find("^DOWN") ~= nil
    -- When only the balancer there is away, what has begun goes on.
    host.is_silent = host.is_down and (stats.check_status or ""):find("TOUT") ~= nil
    host.unwell = core.get_var(host.variable) or ""
  end
  local in_use, busy = {}, {}
  for _, each in ipairs(servers) do
    local host = hosts[each.host]
    local out = host.unwell:find(" " .. each.application .. ":", 1, true) ~= nil or is_there(MARKS .. each.name)
    if out ~= each.out then
      each.out = out
      each.server[out and "set_maint" or "set_ready"](each.server)
    end
    in_use[each.application] = in_use[each.application] or not (out or host.is_down)
    if each.server:get_cur_sess() > 0 then
      busy[#busy + 1] = each
    end
  end
  -- Only when another server can have them. Again and again: a session that was just opening is not ended with others.
  for _, each in ipairs(busy) do
    local host = hosts[each.host]
    if in_use[each.application] and (host.is_silent or host.unwell:find(" " .. each.application .. ":hangs", 1, true)) then
      each.server:shut_sess()
    end
  end
  return #busy > 0
end

local function watch()
  repeat
    core.msleep(LOOK_MS)
  until not look() and now_ms() >= awake_until_ms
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
    look()
  end
end

core.register_action("wake", { "http-req" }, function()
  wake(AWAKE_MS)
end)

core.event_sub({ "SERVER_CHECK" }, function(_, server)
  if server.proxy_name:find("^host_") then
    wake(AWAKE_MS)
  end
end)

core.register_task(function()
  while true do
    wake(GLANCE_MS)
    core.msleep(REST_MS)
  end
end)
