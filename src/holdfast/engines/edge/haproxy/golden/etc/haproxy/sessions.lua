-- Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
-- Session handling for databases and caches that HAProxy lacks. Times are in milliseconds.

-- A new session waits until its backend has exactly one leader: HAProxy refuses, rather than queues, if no server is
-- up. There is no shared state: every session has its own timeout.
local LIMIT_MS, STEP_MS = 5000, 10

core.register_action("wait_for_one", { "tcp-req" }, function(txn, farm)
  local waited_ms = 0
  while txn.f:nbsrv(farm) ~= 1 and waited_ms < LIMIT_MS do
    core.msleep(STEP_MS)
    waited_ms = waited_ms + STEP_MS
  end
end, 1)

-- Many applications can do without their cache. So its sessions wait only in the first seconds without a primary.
core.register_action("wait_for_successor", { "tcp-req" }, function(txn, farm)
  while txn.f:nbsrv(farm) == 0 and core.backends[farm]:get_stats().lastchg < LIMIT_MS / 1000 do
    core.msleep(5 * STEP_MS)
  end
end, 1)

-- Close the sessions of a server that is down. `on-marked-down shutdown-sessions` would do it at once, but HAProxy
-- 3.0.11 then misses those that are just being connected, and their clients wait for ever. After CONNECT_MS there are none.
local CONNECT_MS = 300
-- After a reload, the former process keeps its sessions, but checks no server. So a server that is down has a file,
-- with the time since when. It counts after MARK_AGE_MS, because a new process takes a server down at one failed check.
local DOWN_MARKS, MARK_AGE_MS, MARK_POLL_MS, STOP_POLL_MS = "/down/", 1000, 100, 1000

local function now_ms()
  local now = core.now()
  return now.sec * 1000 + now.usec // 1000
end

-- Unlike is_data_farm, this includes the backends that encrypt for a cache, which have no checks of their own.
local function has_sessions_to_close(farm)
  return farm:find("^sql_") or farm:find("^cache_")
end

core.event_sub({ "SERVER_DOWN" }, function(_, server)
  if has_sessions_to_close(server.proxy_name) then
    core.register_task(function()
      core.msleep(CONNECT_MS)
      server.reference:shut_sess()
    end)
    local mark = io.open(DOWN_MARKS .. server.proxy_name .. "." .. server.name, "w")
    if mark then
      mark:write(now_ms())
      mark:close()
    end
  end
end)

core.event_sub({ "SERVER_UP" }, function(_, server)
  os.remove(DOWN_MARKS .. server.proxy_name .. "." .. server.name)
end)

local function close_marked_sessions(since_ms)
  for farm, backend in pairs(core.backends) do
    for name, server in pairs(has_sessions_to_close(farm) and backend.servers or {}) do
      local mark = server:get_cur_sess() > 0 and io.open(DOWN_MARKS .. farm .. "." .. name)
      if mark then
        local down_ms = mark:read("n") or 0
        if down_ms > since_ms and now_ms() - down_ms > MARK_AGE_MS then
          server:shut_sess()
        end
        mark:close()
      end
    end
  end
end

core.register_task(function()
  while core.get_info().Stopping == 0 do
    core.msleep(STOP_POLL_MS)
  end
  local since_ms = now_ms() - STOP_POLL_MS
  while true do
    close_marked_sessions(since_ms)
    core.msleep(MARK_POLL_MS)
  end
end)

-- No session goes to a new leader before the old one has failed a check. So while the leader passes every check, the
-- others are checked only once per round; after its first failure they are checked at full rate.
-- CHECK_WINDOW_MS is just longer than any of their check intervals.
local PAUSE_MS, CHECK_WINDOW_MS = 1740, 260
local leader_backends = {}

core.register_init(function()
  for name, backend in pairs(core.backends) do
    if name:find("^sql_leader") or name:find("^cache_primary") then
      leader_backends[name] = backend.servers
    end
  end
end)

local function resume(servers)
  for _, server in pairs(servers) do
    server:check_enable()
  end
end

local function pause_followers(servers)
  local leaders, followers = 0, {}
  for _, server in pairs(servers) do
    local status = server:get_stats().status
    if status == "UP" then
      leaders = leaders + 1
    elseif status == "DOWN" then
      followers[#followers + 1] = server
    else
      return
    end
  end
  for _, server in ipairs(leaders == 1 and followers or {}) do
    server:check_disable()
  end
end

core.event_sub({ "SERVER_CHECK", "SERVER_STATE" }, function(_, server)
  resume(leader_backends[server.proxy_name] or {})
end)

core.register_task(function()
  while true do
    for _, servers in pairs(leader_backends) do
      resume(servers)
    end
    core.msleep(CHECK_WINDOW_MS)
    for _, servers in pairs(leader_backends) do
      pause_followers(servers)
    end
    core.msleep(PAUSE_MS)
  end
end)

-- Busy is not dead. HAProxy counts a check's TLS handshake as connecting, and a server under load misses that limit
-- (L6TOUT: its host has taken the connection). A longer limit would delay the notice of a dead host.
-- A program that accepts nothing at all fills its listen backlog; then its checks fail as those of a dead host do.
-- A handshake that ends just as HAProxy notices the limit is reported as L7TOUT, long before `timeout check` is over.
local CHECK_MS = 2000
-- The backends in which several servers are in use at once.
local SHARED_FARMS = { ["sql_replicas"] = true, }
local started_ms
local late_runs = {}

local function is_late_handshake(check)
  return check.reason.short == "L6TOUT" or (check.reason.short == "L7TOUT" and check.duration < 0.9 * CHECK_MS)
end

local function is_data_farm(name)
  return name:find("^sql_") or name:find("^cache_primary")
end

-- A server whose checks are paused has no status.
local function last_check(server)
  return server:get_stats().check_status or ""
end

local function has_other_leader(farm, name)
  for other_name, other in pairs(core.backends[farm].servers) do
    if other_name ~= name and last_check(other):find("L7OK$") then
      return true
    end
  end
  return false
end

-- In a shared farm, no successor ends the wait for a frozen server. So it lasts as long as two slow answers may take.
local function is_out_of_patience(key)
  local run, now = late_runs[key], now_ms()
  if not run or now - run.last_ms > CHECK_MS then
    run = { first_ms = now }
    late_runs[key] = run
  end
  run.last_ms = now
  return now - run.first_ms > 2 * CHECK_MS
end

-- After a start or a reload, HAProxy would take a server out at its first failed check, also at a late handshake.
-- So all begin in full health, and the handler below takes out those whose first checks fail for another reason.
core.register_init(function()
  for name, backend in pairs(core.backends) do
    for _, server in pairs(is_data_farm(name) and backend.servers or {}) do
      if not server:tracking() then
        server:check_force_up()
      end
    end
  end
end)

core.register_task(function()
  started_ms = now_ms()
end)

core.event_sub({ "SERVER_CHECK" }, function(_, server)
  local farm, reference = server.proxy_name, server.reference
  if not (is_data_farm(farm) and server.check.result == "FAILED" and reference:get_stats().status:find("^UP")) then
    return
  end
  if not is_late_handshake(server.check) then
    if now_ms() - started_ms < CHECK_MS then
      reference:check_force_down()
    end
  elseif SHARED_FARMS[farm] then
    if not is_out_of_patience(farm .. "/" .. server.name) then
      reference:check_force_up()
    end
  elseif has_other_leader(farm, server.name) then
    reference:check_force_down()
  else
    -- Load can last, so a leader stays for as long as no other server leads.
    reference:check_force_up()
  end
end)

core.event_sub({ "SERVER_UP" }, function(_, server)
  for name, other in pairs(leader_backends[server.proxy_name] or {}) do
    if name ~= server.name and last_check(other):find("L6TOUT") then
      other:check_force_down()
    end
  end
end)

-- A new leader is busiest just when it must pass its first check. So while a backend has no server, each one that is
-- late gets a check with more time. That is a server in another backend, which is enabled for one check.
local PATIENT_PATTERN, PATIENT_POLL_MS = "^patient_(.*)", 250

local function check_late_servers(backend, patient_servers)
  for name, patient_server in pairs(patient_servers) do
    if last_check(backend.servers[name]):find("L[67]TOUT") then
      patient_server:set_ready()
    end
  end
end

core.register_task(function()
  local patient_backends = {}
  for name, patient_backend in pairs(core.backends) do
    local farm = name:match(PATIENT_PATTERN)
    if farm then
      patient_backends[core.backends[farm]] = patient_backend
    end
  end
  while next(patient_backends) do
    for backend, patient_backend in pairs(patient_backends) do
      if backend:get_srv_act() == 0 then
        check_late_servers(backend, patient_backend.servers)
      end
    end
    core.msleep(PATIENT_POLL_MS)
  end
end)

core.event_sub({ "SERVER_CHECK" }, function(_, server)
  local farm = server.proxy_name:match(PATIENT_PATTERN)
  if farm then
    server.reference:set_maint()
    if server.check.result == "PASSED" then
      core.backends[farm].servers[server.name]:check_force_up()
    end
  end
end)
