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

-- Close the sessions of a server that is down. `on-marked-down shutdown-sessions` would do it at once, but HAProxy
-- 3.0.11 then misses those that are just being connected, and their clients wait for ever. After CONNECT_MS there are none.
local CONNECT_MS = 300
local FARMS = { "^sql_", "^cache_" }

core.event_sub({ "SERVER_DOWN" }, function(_, server)
  for _, farm in ipairs(FARMS) do
    if server.proxy_name:find(farm) then
      core.register_task(function()
        core.msleep(CONNECT_MS)
        server.reference:shut_sess()
      end)
    end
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

-- Busy is not dead. HAProxy counts a check's TLS handshake as connecting, and a leader under load misses that limit
-- (L6TOUT: its host has taken the connection). Load can last, so such checks never count unless another server leads.
-- A program that accepts nothing at all fills its listen backlog; then its checks fail as those of a dead host do.
-- A handshake that ends just as HAProxy notices the limit is reported as L7TOUT, long before `timeout check` is over.
local EARLY_MS = 1800

local function is_late_handshake(check)
  return check.reason.short == "L6TOUT" or (check.reason.short == "L7TOUT" and check.duration < EARLY_MS)
end

core.event_sub({ "SERVER_CHECK" }, function(_, server)
  local farm = server.proxy_name
  if leader_backends[farm] and is_late_handshake(server.check) and core.backends[farm]:get_srv_act() == 1 then
    if server.reference:get_stats().status:find("^UP") then
      server.reference:check_force_up()
    end
  end
end)

core.event_sub({ "SERVER_UP" }, function(_, server)
  for _, other in pairs(leader_backends[server.proxy_name] or {}) do
    if other:get_stats().check_status:find("L6TOUT") then
      other:check_force_down()
    end
  end
end)
