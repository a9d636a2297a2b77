-- Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
-- Handling of application servers that HAProxy's configuration cannot express. Times are in milliseconds.
local EDGES, HEALTH_PORT = { "10.77.0.11", "10.77.0.12", "10.77.0.13", }, 7902

local function now_ms()
  local now = core.now()
  return now.sec * 1000 + now.usec // 1000
end

local function notify_edge(address, path)
  local link = core.tcp()
  link:settimeout(1)
  if link:connect(address, HEALTH_PORT) then
    link:send("GET " .. path .. " HTTP/1.0\r\n\r\n")
    link:receive()
  end
  link:close()
end

local function notify_edges(path)
  for _, address in ipairs(EDGES) do
    core.register_task(notify_edge, address, path)
  end
end

-- Idle edge hosts check rarely, so they are notified when the health of a local application changes.
core.event_sub({ "SERVER_STATE" }, function(_, server)
  if server.proxy_name:find("^here_") or server.proxy_name:find("^hang_") then
    notify_edges("/changed")
  end
end)

-- Applications fail around a change of leader, so the edge hosts are told of it: "pending" every ANNOUNCE_MS while a
-- backend has no steady leader, for PENDING_LIMIT_MS at most, and "over" as soon as it has one.
local ANNOUNCE_MS, PENDING_LIMIT_MS, STEP_MS = 250, 10000, 25
-- sessions.lua closes the sessions of a former leader after CLOSE_MS, and sorts out the followers within START_MS.
local CLOSE_MS, START_MS = 300, 2000
local known_leaders, is_followed, started_ms = {}, {}, 0

-- Returns the names of the servers that lead, and whether one that is still in use has failed its last check.
local function find_leaders(farm)
  local names, is_failing = {}, false
  for name, server in pairs(core.backends[farm].servers) do
    local stats = server:get_stats()
    -- A late answer means busy, and repeats would add to the load.
    if stats.status == "UP" or stats.status:find("^UP") and (stats.check_status or ""):find("L[67]TOUT") then
      names[#names + 1] = name
    elseif stats.status:find("^UP") then
      is_failing = true
    end
  end
  table.sort(names)
  return table.concat(names, " "), is_failing
end

core.register_task(function()
  started_ms = now_ms()
  for farm in pairs(core.backends) do
    if farm:find("^sql_leader") or farm:find("^cache_primary") then
      known_leaders[farm] = find_leaders(farm)
    end
  end
end)

local function follow_change(farm)
  local began_ms, announced_ms, steady_from_ms = now_ms(), 0, 0
  while now_ms() - began_ms < PENDING_LIMIT_MS do
    local leaders, is_failing = find_leaders(farm)
    known_leaders[farm] = leaders
    if is_failing then
      steady_from_ms = now_ms() + CLOSE_MS
    elseif leaders ~= "" and now_ms() >= steady_from_ms then
      notify_edges("/leader/over/" .. farm)
      break
    end
    if now_ms() - announced_ms >= ANNOUNCE_MS then
      announced_ms = now_ms()
      notify_edges("/leader/pending/" .. farm)
    end
    core.msleep(STEP_MS)
  end
  is_followed[farm] = false
end

core.event_sub({ "SERVER_CHECK", "SERVER_STATE" }, function(_, server)
  local farm = server.proxy_name
  if is_followed[farm] or not known_leaders[farm] then
    return
  end
  local before, leaders = known_leaders[farm], find_leaders(farm)
  known_leaders[farm] = leaders
  -- After a start or a reload all servers count as leaders. It is no change when some of them drop out.
  local is_starting = now_ms() - started_ms < START_MS and leaders ~= "" and before ~= ""
  if leaders ~= before and not is_starting then
    is_followed[farm] = true
    core.register_task(follow_change, farm)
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
-- A request tries to connect for this long, and fails if no server is left for its next attempt.
local CONNECTING_MS = 4000

local hosts, servers = {}, {}
-- By application.
local has_server = {}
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
  local in_use, busy, can_serve = {}, {}, {}
  for _, entry in ipairs(servers) do
    local host = hosts[entry.host]
    local out = host.unwell:find(" " .. entry.application .. ":", 1, true) ~= nil or file_exists(MARKS .. entry.name)
    -- The backup servers of a single instance stay in use: they hold its requests.
    if out ~= entry.out and not entry.name:find(":backup$") then
      entry.out, entry.changed_ms = out, now_ms()
    end
    in_use[entry.application] = in_use[entry.application] or not (out or host.is_down)
    can_serve[entry.application] = can_serve[entry.application] or not (entry.out or host.is_down)
  end
  has_server = can_serve
  for _, entry in ipairs(servers) do
    -- The last server stays for the requests that are still connecting. New ones go to the last resort at once.
    if entry.changed_ms and (not entry.out or can_serve[entry.application] or now_ms() - entry.changed_ms > CONNECTING_MS) then
      entry.changed_ms = nil
      entry.server[entry.out and "set_maint" or "set_ready"](entry.server)
    end
    if entry.server:get_cur_sess() > 0 then
      busy[#busy + 1] = entry
    end
  end
  -- Only if another server can take the requests. Repeated, because shut_sess misses sessions that are just opening.
  for _, entry in ipairs(busy) do
    local host = hosts[entry.host]
    if in_use[entry.application] and (host.is_silent or host.unwell:find(" " .. entry.application .. ":hangs", 1, true) and not file_exists(MARKS .. entry.name)) then -- A drained one that stops refuses checks.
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

core.register_fetches("lacks_servers", function(txn)
  return has_server[txn:get_var("txn.application") or ""] == false and 1 or 0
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
      local kind = txn:get_var("txn.kind")
      txn:set_var("txn.instead", (kind == "code" or kind == "unsaid") and "@other_release_or_kept" or "@other_release")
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

-- Around a change of leader, a GET or HEAD that fails is repeated. The edge sends it again; this decides whether and when.
-- Idle connections to the former leader fail only at their next use, so repeats go on for AFTERMATH_MS. Programs that
-- exit on a lost connection are expected back within RESTART_MS.
local AFTERMATH_MS, RESTART_MS = 30000, 10000
-- The pause before each repeat. After a crash it lasts until the health checks have noticed.
local PAUSES_MS, CRASH_PAUSE_MS = { 0, 50, 100, 200, 400, 800 }, 500
-- The request itself may be what crashes servers. A slow one is repeated only once.
local MAX_CRASHES, MAX_AGE_S = 3, 15
-- An application has only so many lost connections. If more repeats than this fail, it is broken.
local MAX_FAILED_REPEATS = 100
-- An application may see a change before the checks do, so a failure waits NOTICE_MS for the news. Once that was in vain
-- for MAX_UNEXPLAINED failures, the others pass at once until PERIOD_MS is over.
local NOTICE_MS, MAX_UNEXPLAINED, PERIOD_MS = 500, 3, 10000
-- Requests that wait must leave room for others.
local MAX_CONNECTIONS = 8192
local PENDING_MS, WAIT_STEP_MS = 600, 25
-- The edge may have a copy of these.
local ASSETS = { code = true, picture = true, unsaid = true }

-- By router and backend.
local pending_until_ms = {}
local over_ms = -AFTERMATH_MS
-- By application.
local failed_repeats, unexplained = {}, {}

local function is_pending()
  local now = now_ms()
  for _, until_ms in pairs(pending_until_ms) do
    if now < until_ms then
      return true
    end
  end
  return false
end

local function is_changing(aftermath_ms)
  return now_ms() - over_ms < aftermath_ms or is_pending()
end

core.register_action("note_leader_change", { "http-req" }, function(txn)
  local phase, farm = txn.sf:path():match("^/leader/(%a+)/(.*)")
  local key = txn.sf:src() .. farm
  if phase == "pending" then
    pending_until_ms[key] = now_ms() + PENDING_MS
    return
  end
  -- Each router reports the same change.
  if now_ms() - over_ms > RESTART_MS then
    failed_repeats = {}
  end
  pending_until_ms[key], over_ms = nil, now_ms()
end)

-- The kind of backend for an application whose servers all fail their checks.
core.register_fetches("last_resort", function()
  return is_changing(RESTART_MS) and "restarting" or "untested"
end)

local function is_explained(application)
  local began_ms, period = now_ms(), unexplained[application]
  if not period or began_ms - period.began_ms > PERIOD_MS then
    period = { began_ms = began_ms, count = 0 }
    unexplained[application] = period
  end
  while not is_changing(AFTERMATH_MS) do
    if period.count >= MAX_UNEXPLAINED or now_ms() - began_ms >= NOTICE_MS then
      period.count = period.count + 1
      return false
    end
    core.msleep(WAIT_STEP_MS)
  end
  return true
end

-- Waits until a request can be repeated, and returns whether it may be. `failures`: see @after_crash in nginx.conf.
local function wait_for_repeat(txn, failures)
  local application, began_ms = txn:get_var("txn.application"), now_ms()
  local _, crashes = failures:gsub("c", "")
  local age_s = tonumber((txn:get_var("txn.failures") or ""):match(" (.+)") or 0)
  if #failures > #PAUSES_MS or crashes > MAX_CRASHES or age_s > MAX_AGE_S then
    return false
  end
  if txn.f:fe_conn() > MAX_CONNECTIONS or not is_explained(application) then
    return false
  end
  -- The first repeat after a crash is sent at once, at any time. It may well find the other servers crashed too.
  if #failures > 1 and failures ~= "cc" then
    failed_repeats[application] = (failed_repeats[application] or 0) + 1
  end
  local pause_ms = failures:find("c$") and CRASH_PAUSE_MS or PAUSES_MS[#failures]
  while now_ms() - began_ms < pause_ms or is_pending() and now_ms() - began_ms < RESTART_MS do
    core.msleep(WAIT_STEP_MS)
  end
  return is_changing(AFTERMATH_MS) and (failed_repeats[application] or 0) <= MAX_FAILED_REPEATS
end

-- The response waits meanwhile, so that the client gets it if there is no repeat.
core.register_action("judge_error", { "http-res" }, function(txn)
  local failures = (txn:get_var("txn.failures") or ""):match("^%a*") .. "e"
  if wait_for_repeat(txn, failures) then
    -- One server runs out of lost connections sooner than all of them. The last repeats may go anywhere.
    local host = txn.sf:srv_name():gsub(":backup$", ""):match("[^.]+$")
    txn:set_var("txn.instead", ASSETS[txn:get_var("txn.kind")] and "@after_error_or_kept" or "@after_error")
    txn:set_var("txn.other_host", #failures < #PAUSES_MS - 1 and host or "-")
  end
end)

core.register_action("judge_repeat", { "http-req" }, function(txn)
  local header = txn.sf:req_hdr("X-Holdfast-Failures")
  txn:set_var("txn.failures", header)
  -- A repeat after an error has been judged already, and the first one after a crash is always allowed.
  local failures = header:match("^(%a+c) ")
  if failures and not wait_for_repeat(txn, failures) then
    local reply = txn:reply({ status = 200 })
    reply:add_header("x-accel-redirect", ASSETS[txn:get_var("txn.kind")] and "@last_copy" or "@failed")
    txn:done(reply)
  end
end)
