-- Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
-- Handling of application servers that HAProxy's configuration cannot express. Times are in milliseconds.
local EDGES, HEALTH_PORT = { "10.77.0.11", "10.77.0.12", "10.77.0.13", }, 7902

local function now_ms()
  local now = core.now()
  return now.sec * 1000 + now.usec // 1000
end

local function ask_host(address, path, timeout_s)
  local link = core.tcp()
  link:settimeout(timeout_s)
  if link:connect(address, HEALTH_PORT) then
    link:send("GET " .. path .. " HTTP/1.0\r\n\r\n")
    link:receive()
  end
  link:close()
end

local function notify_edges(path)
  for _, address in ipairs(EDGES) do
    core.register_task(ask_host, address, path, 1)
  end
end

-- Idle edge hosts check rarely, so they are notified when the health of a local application changes.
core.event_sub({ "SERVER_STATE" }, function(_, server)
  if server.proxy_name:find("^here_") or server.proxy_name:find("^hang_") then
    notify_edges("/changed")
  end
end)

-- Whether a local application fails its checks only because it is late.
core.register_fetches("is_late", function(_, application)
  for _, server in pairs(core.backends["here_" .. application].servers) do
    local stats = server:get_stats()
    -- One good answer does not bring a check back.
    local result = stats.check_status or ""
    if not stats.status:find("^DOWN") or not (result:find("TOUT") or result:find("OK")) then
      return 0
    end
  end
  return 1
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
-- Busy is not dead: a server that is late for its checks stays in use for this long after each response; longer while
-- places are scarce, when its gate spares it anyway.
local BUSY_MS, CONTENDED_BUSY_MS = 1000, 10000

local hosts, servers = {}, {}
-- By application.
local has_server = {}
-- By server.
local answered_ms = {}
local is_awake, awake_until_ms = false, 0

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
local over_ms, has_reported = -AFTERMATH_MS, {}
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
  -- Each router reports the same change, once.
  if has_reported[key] or now_ms() - over_ms > RESTART_MS then
    failed_repeats, has_reported = {}, {}
  end
  pending_until_ms[key], over_ms, has_reported[key] = nil, now_ms(), true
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

-- A route is a kind of request, such as GET /product/*, with the time that it usually takes. Routes form a tree by the
-- segments of their paths. A segment that is rarely asked for has no route of its own, and counts as its parent.
local routes = {}
do
  local MAX_DEPTH, MAX_SEGMENT_BYTES, MIN_SIGHTINGS, MAX_ROUTES = 4, 40, 2, 4000
  local MAX_URL_BYTES, MAX_URLS = 300, 4000
  -- The usual time follows a change within about this time. Any sooner, it would follow a queue that grows slowly.
  local MEMORY_MS, MAX_SAMPLE_WEIGHT = 60000, 0.05
  -- The first requests that begin make the first estimate, even under load. The first that end are only the quickest.
  local FIRST_REQUESTS, ENOUGH_SAMPLES = 16, 14
  -- A route starts again when so many requests in a row were far too long.
  local MAX_LONG_STREAK = 3

  local function new_route(tree)
    tree.count = tree.count + 1
    return { children = {}, sightings = 0, samples = 0, first_open = 0, long_streak = 0, name = tostring(tree.count) }
  end

  function routes.new_tree()
    local tree = { count = 0, size = 0, urls = {}, older_urls = {}, url_count = 0 }
    tree.reads, tree.writes = new_route(tree), new_route(tree)
    return tree
  end

  -- Forgets the routes that are seen least. Returns how many are left below `route`.
  local function prune(route)
    local size = 0
    for segment, child in pairs(route.children) do
      child.sightings = child.sightings // 2
      if child.sightings < MIN_SIGHTINGS then
        route.children[segment] = nil
      else
        size = size + 1 + prune(child)
      end
    end
    return size
  end

  local function descend(tree, route, segment)
    segment = segment:sub(1, MAX_SEGMENT_BYTES)
    local child = route.children[segment]
    if not child then
      child, tree.size = new_route(tree), tree.size + 1
      route.children[segment] = child
    end
    child.sightings = child.sightings + 1
    return child
  end

  function routes.find(tree, is_write, url)
    if tree.size > MAX_ROUTES then
      tree.size = prune(tree.reads) + prune(tree.writes)
    end
    local path, parameter = url:sub(1, MAX_URL_BYTES):match("^([^?]*)(%??[%a_-]*)")
    local route = is_write and tree.writes or tree.reads
    local node, depth = route, 0
    -- Many sites choose the page by the query, so the name of its first parameter is the last segment.
    for segment in (path .. "/" .. parameter):gmatch("[^/]+") do
      depth = depth + 1
      if depth <= MAX_DEPTH or segment == parameter then
        node = descend(tree, node, segment:find("%d") and "*" or segment)
        route = node.sightings >= MIN_SIGHTINGS and node or route
      end
    end
    return route
  end

  -- Returns whether somebody has asked for this very URL lately. People share pages, and crawlers seldom repeat one.
  function routes.is_familiar(tree, url)
    url = url:sub(-MAX_URL_BYTES)
    if tree.urls[url] then
      return true
    end
    local is_familiar = tree.older_urls[url] ~= nil
    if tree.url_count >= MAX_URLS then
      tree.urls, tree.older_urls, tree.url_count = {}, tree.urls, 0
    end
    tree.urls[url], tree.url_count = true, tree.url_count + 1
    return is_familiar
  end

  -- Returns whether a request that begins is one of the route's first. If so, `end_first` must follow.
  function routes.begin_first(route)
    local is_first = route.samples + route.first_open < FIRST_REQUESTS
    route.first_open = route.first_open + (is_first and 1 or 0)
    return is_first
  end

  function routes.end_first(route)
    route.first_open = route.first_open - 1
  end

  function routes.is_known(route)
    return route.samples >= ENOUGH_SAMPLES or route.samples > 0 and route.first_open == 0
  end

  function routes.note_long(route, duration_ms)
    route.long_streak = route.long_streak + 1
    if route.long_streak >= MAX_LONG_STREAK then
      route.usual_ms, route.samples = duration_ms, 1
    end
  end

  function routes.learn(route, sample_ms, now)
    local usual_ms, elapsed_ms = route.usual_ms or sample_ms, now - (route.learnt_ms or now)
    route.samples, route.learnt_ms = route.samples + 1, now
    local weight = math.max(1 / route.samples, math.min(MAX_SAMPLE_WEIGHT, elapsed_ms / MEMORY_MS))
    route.usual_ms = usual_ms + weight * (sample_ms - usual_ms)
  end
end

-- Learns how many requests an application may have at once. Its quick and its slow requests each have a lane.
-- * The quick lane's limit keeps a short queue in the application, which shows as a delay over the usual times.
-- * A slow request tells nothing for seconds. So its lane grows while a probe of the health path finds a free worker,
--   and shrinks when quick requests suffer.
-- A request's company is the number of places that were taken when it began.
local limits = {}
do
  -- Places for each instance: the least, those before anything is known, and those of an application that is prompt.
  local MIN_PLACES, FIRST_PLACES, SPARE_PLACES = 1, 2, 8
  -- The delay that keeps workers busy without holding up a buyer: this, or half of the usual time.
  local TARGET_MS = 200
  -- Without a crowd, this delay is tolerated until somebody has to be turned away. It may have another cause, such as
  -- a busy neighbour, and fewer places would then only serve fewer visitors.
  local TOLERATED_MS = 800
  -- A window of samples is judged after MIN_WINDOW_MS if it has enough of them, and at the latest after MAX_WINDOW_MS.
  local MIN_WINDOW_MS, MAX_WINDOW_MS, MIN_SAMPLES, MAX_SAMPLES = 100, 2000, 4, 20
  -- No single request outweighs the others.
  local MAX_WEIGHT_MS, MAX_DURATION_MS = 500, 4000
  -- A request that ends after one that began this much later was not just standing in a queue.
  local OVERTAKEN_MS = 1500
  -- Places that are not used lapse, or the next crowd would take them all at once.
  local LAPSE_MS = 10000
  -- An application counts as full for FULL_MS after a sign of it, and gets new places only warily for WARY_MS.
  local FULL_MS, WARY_MS = 3000, 20000
  -- A crowd is this many times the highest demand that was served promptly within about CALM_MEMORY_MS.
  local CROWD_FACTOR, CALM_MEMORY_MS, CALM_SECONDS = 1.1, 600000, 5
  -- An ordinary second exceeds that now and then, but hardly ever this.
  local CLEAR_CROWD_FACTOR = 1.75
  -- A free worker answers a probe within this much more than its best time.
  local PROBE_SLACK_MS, PROBE_BLOCKED_MS = 50, 1500
  -- Starting many requests at once holds up a probe too, but not for as long as slow ones that have taken all workers.
  local BURST_PLACES, BURST_SLACK_MS = 6, 500
  -- More handshakes at once would keep the balancer from everything else.
  local MAX_STEP = 100
  -- The slow lane does not grow for this long after any delay of quick requests, nor before they can have shown one.
  local DELAY_MEMORY_MS, WITNESS_MS = 2000, 700
  -- Probes do not see a queue at the database. So they lead only this far beyond what responses have shown to work.
  local PROBED_PLACES, PROBED_FACTOR = 32, 8
  -- An instance that is prompt beside so many slow requests needs no worker for each: they are long polls.
  local ASYNCHRONOUS_PLACES = 24
  -- Once slow requests have done harm, they get one more place in each STEP_MS, until HARM_MEMORY_MS is over.
  local STEP_MS, HARM_MEMORY_MS = 5000, 120000
  -- Any site has late responses. Slow requests are blamed for MIN_SAMPLES in a row. Those must also span HICCUP_MS,
  -- unless there are over USUAL_FACTOR times as many slow requests as on average within about USUAL_MEMORY_MS.
  local HICCUP_MS, USUAL_FACTOR, USUAL_MEMORY_MS = 2000, 1.5, 20000
  -- An application with time limits of its own answers a crowd with errors instead of delays. After FAILING_SECONDS with
  -- this share of them, it gets HEADROOM times the places that its good answers need. Each good second raises that.
  local FAILING_SHARE, FAILING_SECONDS, HEADROOM, RISE = 0.05, 3, 1.1, 1.03
  -- One failing second divides the places by this at most.
  local MAX_CUT = 1.5
  local NEVER = -math.huge

  local function new_window(now)
    return { began_ms = now, samples = {} }
  end

  local function new_outcomes()
    return { failed = 0, answered = 0, usual_ms = 0, duration_ms = 0 }
  end

  -- `fixed` is the number of places for each instance if the cluster file says it.
  function limits.start(gate, fixed, now)
    gate.fixed, gate.instance_count, gate.window = fixed, 1, new_window(now)
    -- slowdown_ms: how much longer than usual all requests take for a reason that fewer requests do not cure.
    gate.slowdown_ms, gate.proven, gate.late_share = 0, 0, 0
    gate.calm_demand, gate.calm_demands, gate.answered_ms, gate.started_ms = 0, {}, NEVER, NEVER
    gate.caught_up_ms, gate.delayed_ms, gate.refused_ms, gate.grown_ms = NEVER, NEVER, NEVER, NEVER
    gate.overtaken_ms, gate.harmed_ms, gate.stepped_ms, gate.late_probe_ms = NEVER, NEVER, NEVER, NEVER
    gate.quick.limit, gate.quick.full_ms, gate.quick.working = fixed or FIRST_PLACES, NEVER, 1
    gate.slow.limit, gate.slow.full_ms, gate.slow.usual = MIN_PLACES, NEVER, 0
    gate.outcomes, gate.failing_seconds, gate.useful_places = new_outcomes(), 0, 0
  end

  function limits.count_instances(gate, count)
    -- If all fail their checks, all are tried.
    if count > 0 then
      local factor = count / gate.instance_count
      for _, lane in ipairs(gate.lanes) do
        lane.limit = lane.limit * factor
      end
      gate.ceiling, gate.useful_places = gate.ceiling and gate.ceiling * factor, gate.useful_places * factor
      gate.instance_count = count
    end
  end

  -- `request` is overdue. If nothing was answered since it began, the application pauses, as when it moves.
  function limits.note_overdue(gate, request)
    if gate.answered_ms <= request.admitted_ms then
      gate.paused_ms = gate.paused_ms or request.admitted_ms
    end
  end

  -- After a pause, an application has as long again for the backlog, unless there clearly is a crowd.
  function limits.is_catching_up(gate, now)
    local is_after_pause = gate.paused_ms ~= nil or now < gate.caught_up_ms
    return is_after_pause and gate.quick.demand <= CLEAR_CROWD_FACTOR * gate.calm_demand
  end

  function limits.is_full(gate, lane, now)
    -- An application that has not answered lately hangs, and one that has just begun to is starting.
    local is_running = now - gate.answered_ms < WARY_MS and now - gate.started_ms > FULL_MS
    local is_full = gate.fixed ~= nil or is_running and now - lane.full_ms < FULL_MS
    -- Slow requests that take all workers look like a pause too.
    return is_full and not (lane == gate.quick and limits.is_catching_up(gate, now))
  end

  function limits.is_wary(gate, now)
    return now - gate.quick.full_ms < WARY_MS
  end

  local function is_calm(gate, now)
    return gate.quick.waiting == 0 and not gate.queued_ms and not limits.is_wary(gate, now)
  end

  -- To be called each second. A demand counts only if the application is still calm some seconds later.
  function limits.note_demand(gate, elapsed_ms, now)
    gate.calm_demands = is_calm(gate, now) and gate.calm_demands or {}
    table.insert(gate.calm_demands, gate.quick.demand)
    local confirmed = #gate.calm_demands > CALM_SECONDS and table.remove(gate.calm_demands, 1) or 0
    gate.calm_demand = math.max(confirmed, gate.calm_demand * math.exp(-elapsed_ms / CALM_MEMORY_MS))
    gate.slow.usual = gate.slow.taken + (gate.slow.usual - gate.slow.taken) * math.exp(-elapsed_ms / USUAL_MEMORY_MS)
  end

  function limits.is_crowd(gate)
    return gate.quick.demand > CROWD_FACTOR * gate.calm_demand
  end

  function limits.is_clear_crowd(gate)
    return gate.calm_demand > 0 and gate.quick.demand > CLEAR_CROWD_FACTOR * gate.calm_demand
  end

  function limits.note_failure(gate, request)
    if request.lane == gate.quick and routes.is_known(request.route) and not gate.is_disturbed then
      gate.outcomes.failed = gate.outcomes.failed + 1
    end
  end

  -- To be called each second. Errors that load does not cause cost no places, because the good answers still use all.
  function limits.review_failures(gate, elapsed_ms, now)
    local seen = gate.outcomes
    gate.outcomes = new_outcomes()
    local is_failing = seen.answered >= MIN_SAMPLES and seen.failed > math.max(1, FAILING_SHARE * seen.answered)
    -- Before any calm, all traffic would count as a crowd.
    local is_crowd = gate.calm_demand > 0 and limits.is_crowd(gate)
    gate.failing_seconds = is_failing and is_crowd and gate.failing_seconds + 1 or 0
    -- The best recent second counts, so that a short outage does not set the ceiling.
    gate.useful_places = math.max(seen.usual_ms / elapsed_ms, gate.useful_places * math.exp(-elapsed_ms / LAPSE_MS))
    if gate.failing_seconds >= (gate.ceiling and 1 or FAILING_SECONDS) and not gate.fixed then
      local places = math.max(HEADROOM * gate.useful_places, seen.duration_ms / elapsed_ms / MAX_CUT)
      gate.ceiling, gate.trend = places + gate.instance_count * MIN_PLACES, nil
    elseif gate.ceiling then
      gate.ceiling = limits.is_wary(gate, now) and gate.ceiling * RISE or nil
    end
  end

  function limits.is_overtaken(gate, request)
    return request.admitted_ms < gate.overtaken_ms and not gate.is_disturbed
  end

  function limits.note_response(gate, request, now)
    local route, duration_ms = request.route, math.min(now - request.admitted_ms, MAX_DURATION_MS)
    if request.is_long then
      return
    end
    gate.started_ms = now - gate.answered_ms < WARY_MS and gate.started_ms or now
    if gate.paused_ms then
      gate.caught_up_ms, gate.paused_ms = now + math.min(now - gate.paused_ms, WARY_MS), nil
    end
    gate.answered_ms = now
    if gate.is_disturbed then
      return
    end
    route.long_streak, request.duration_ms = 0, duration_ms
    if request.lane == gate.quick and routes.is_known(route) and not request.is_first then
      local seen = gate.outcomes
      seen.answered, seen.duration_ms = seen.answered + 1, seen.duration_ms + duration_ms
      seen.usual_ms = seen.usual_ms + route.usual_ms + gate.slowdown_ms
      table.insert(gate.window.samples, request)
      gate.overtaken_ms = math.max(gate.overtaken_ms, request.admitted_ms - OVERTAKEN_MS)
    elseif request.lane == gate.slow or request.is_first then
      routes.learn(route, math.max(duration_ms - (gate.queued_ms or 0), duration_ms / 4, 1), now)
    end
  end

  local function is_hiccup(gate, now)
    local streak, is_usual = gate.late_streak, gate.slow.taken <= USUAL_FACTOR * gate.slow.usual
    local is_brief = streak.count < MIN_SAMPLES or is_usual and now - streak.began_ms < HICCUP_MS
    local is_suspect = now - gate.harmed_ms < HARM_MEMORY_MS or now - gate.late_probe_ms < WARY_MS
    return is_brief and gate.quick.waiting == 0 and not is_suspect
  end

  -- `count` quick requests have suffered since `since_ms`, so slow ones get a third of the workers. Beside a crowd they
  -- may be harmless long polls: they then keep their places, unless a probe has found the workers taken.
  function limits.restrain_slow(gate, count, since_ms, now)
    local slow, streak = gate.slow, gate.late_streak or { began_ms = since_ms, count = 0 }
    gate.late_streak, streak.count = streak, streak.count + count
    if is_hiccup(gate, now) then
      return
    end
    local may_be_harmless = gate.is_asynchronous or limits.is_crowd(gate) and now - gate.late_probe_ms > WARY_MS
    if slow.taken > 0 and not may_be_harmless and not gate.is_disturbed then
      slow.limit = math.max(1, math.min(slow.limit, (slow.taken + gate.quick.working) / 3))
      -- The backlog is that of a pause: it lasts until the surplus of slow requests has ended.
      if now - gate.harmed_ms > WARY_MS then
        gate.caught_up_ms = math.max(gate.caught_up_ms, now + LAPSE_MS)
      end
      slow.full_ms, gate.harmed_ms = now, now
    end
  end

  -- Returns the means of a window. A cheap request may bypass the bottleneck, so each counts by its usual time.
  local function summarize(gate, samples, least_allowed_ms)
    local weights, squared_weights, usual, duration, delay, squared_delay, company = 0, 0, 0, 0, 0, 0, 0
    for _, request in ipairs(samples) do
      local weight = math.min(request.route.usual_ms, MAX_WEIGHT_MS)
      local usual_ms = request.route.usual_ms + gate.slowdown_ms
      local delay_ms = math.min(request.duration_ms - usual_ms, 4 * math.max(least_allowed_ms, usual_ms / 2))
      weights, squared_weights = weights + weight, squared_weights + weight ^ 2
      usual, duration = usual + weight * usual_ms, duration + weight * request.duration_ms
      delay, squared_delay = delay + weight * delay_ms, squared_delay + weight * delay_ms ^ 2
      company = company + weight * request.company
    end
    local means = { usual_ms = usual / weights, delay_ms = delay / weights, company = company / weights }
    means.target_ms = math.max(TARGET_MS, means.usual_ms / 2)
    -- Slow requests are restrained above target_ms, and the limit is cut above allowed_ms.
    means.allowed_ms = math.max(least_allowed_ms, means.target_ms)
    local variance = math.max(squared_delay / weights - means.delay_ms ^ 2, 0)
    -- The delay less its standard error: durations vary by themselves.
    means.sure_delay_ms = means.delay_ms - math.sqrt(variance * squared_weights) / weights
    -- If nearly all delays were capped, they are no outliers.
    local is_swamped = means.delay_ms > 3 * means.allowed_ms
    means.duration_ms = math.max(is_swamped and duration / weights or means.usual_ms + means.delay_ms, 1)
    return means
  end

  -- Adds a window to the sums of a linear regression of the delay on the company, which begins with the delay.
  local function follow_trend(gate, samples, elapsed_ms, now)
    local trend = gate.trend or { began_ms = now, sums = { n = 0, x = 0, y = 0, xx = 0, xy = 0, yy = 0 } }
    local sums, remaining = trend.sums, math.exp(-elapsed_ms / WARY_MS)
    for name, sum in pairs(sums) do
      sums[name] = sum * remaining
    end
    for _, request in ipairs(samples) do
      local x, y = request.company, request.duration_ms - request.route.usual_ms
      -- While a crowd pours in, each request is also held up by later ones.
      if not limits.is_crowd(gate) or request.admitted_ms > trend.began_ms + FULL_MS then
        sums.n, sums.x, sums.y = sums.n + 1, sums.x + x, sums.y + y
        sums.xx, sums.xy, sums.yy = sums.xx + x * x, sums.xy + x * y, sums.yy + y * y
      end
    end
    gate.trend = trend
  end

  -- In a queue, durations grow in proportion to the company. If they surely do not, the application itself is slower.
  -- Other edge hosts may be filling it too, so a crowd needs more proof.
  local function is_slower_by_itself(gate, means, now)
    local sums, lasted_ms = gate.trend.sums, now - gate.trend.began_ms
    if means.company <= gate.instance_count * MIN_PLACES and lasted_ms > LAPSE_MS then
      return true
    elseif sums.n < MAX_SAMPLES or lasted_ms < (limits.is_crowd(gate) and LAPSE_MS or means.duration_ms) then
      return false
    end
    local xx, xy, yy = sums.xx - sums.x ^ 2 / sums.n, sums.xy - sums.x * sums.y / sums.n, sums.yy - sums.y ^ 2 / sums.n
    if xx < 1 then
      return false
    end
    local steepest = xy / xx + 2 * math.sqrt(math.max(yy - xy ^ 2 / xx, 0) / sums.n / xx)
    local proportional = (means.usual_ms - gate.slowdown_ms + sums.y / sums.n) / (sums.x / sums.n)
    return steepest < (limits.is_crowd(gate) and 0.15 or 0.5) * proportional
  end

  local function accept_slowdown(gate, means)
    local added_ms = means.duration_ms - means.usual_ms
    gate.slowdown_ms = gate.slowdown_ms + (limits.is_crowd(gate) and math.min(added_ms, means.target_ms) or added_ms)
    gate.trend = nil
    if not limits.is_crowd(gate) then
      gate.quick.limit, gate.quick.full_ms = 2 * math.max(means.company, gate.quick.limit), NEVER
    end
  end

  local function cut(gate, means, fitting)
    -- Without a crowd, the application may just be slower.
    local least = math.max(limits.is_crowd(gate) and 0 or 0.6 * means.company, gate.instance_count * MIN_PLACES)
    gate.quick.limit = math.min(gate.quick.limit, math.max(fitting, least))
  end

  local function grow(gate, means, fitting, elapsed_ms, now)
    local quick, remaining = gate.quick, math.exp(-elapsed_ms / LAPSE_MS)
    local is_prompt = means.delay_ms < means.target_ms / 4 and not limits.is_wary(gate, now)
    local places = math.min(fitting, means.company * (is_prompt and 3 or 1.5) + 1)
    if is_prompt and quick.waiting == 0 then
      places = math.max(places, gate.instance_count * SPARE_PLACES)
    end
    quick.limit = math.max(places, quick.limit * remaining, gate.instance_count * MIN_PLACES)
    gate.proven = math.max(means.company, gate.proven * remaining)
  end

  local function judge_window(gate, now)
    local quick, samples = gate.quick, gate.window.samples
    local is_strict = limits.is_clear_crowd(gate) or now - gate.refused_ms < WARY_MS
    local means = summarize(gate, samples, is_strict and TARGET_MS or TOLERATED_MS)
    local elapsed_ms = now - gate.window.began_ms
    -- Only the first sign of a crowd must be sure.
    local delay_ms = limits.is_full(gate, quick, now) and limits.is_crowd(gate) and means.delay_ms or means.sure_delay_ms
    local is_late, is_delayed = delay_ms > means.target_ms, delay_ms > means.target_ms / 2
    -- By Little's law: the requests that were being worked on, and the number with which the delay would be on target.
    quick.working = math.max(1, means.company * math.min(1, means.usual_ms / means.duration_ms))
    local fitting = means.company * (means.usual_ms + means.allowed_ms) / means.duration_ms
    if delay_ms > means.allowed_ms / (quick.waiting > 0 and 2 or 1) then
      quick.full_ms = now
    end
    if is_late or is_delayed and quick.waiting > 0 then
      limits.restrain_slow(gate, #samples, now, now)
    elseif not is_delayed then
      gate.late_streak = nil
    end
    if means.delay_ms > means.target_ms / 4 then
      gate.delayed_ms = now
      follow_trend(gate, samples, elapsed_ms, now)
    else
      gate.trend = nil
    end
    if is_delayed and is_slower_by_itself(gate, means, now) then
      accept_slowdown(gate, means)
    elseif delay_ms > means.allowed_ms then
      cut(gate, means, fitting)
    else
      grow(gate, means, fitting, elapsed_ms, now)
    end
    -- Under load nothing else would show that a slowdown is over.
    local lapsed_ms = is_delayed and gate.slowdown_ms * elapsed_ms / WARY_MS or 0
    gate.slowdown_ms = math.max(0, gate.slowdown_ms + math.min(means.delay_ms, 0) - lapsed_ms)
    gate.queued_ms = (is_delayed or limits.is_full(gate, quick, now)) and math.max(means.delay_ms, 0) or nil
    -- Under load the usual times would follow the queue.
    for _, request in ipairs(samples) do
      if is_calm(gate, now) or request.company <= gate.instance_count * MIN_PLACES then
        routes.learn(request.route, math.max(request.duration_ms, 1), now)
      end
    end
  end

  function limits.adjust(gate, now)
    local count, elapsed_ms = #gate.window.samples, now - gate.window.began_ms
    local is_enough = count >= math.max(MIN_SAMPLES, math.min(gate.quick.limit / 2, MAX_SAMPLES))
    if gate.fixed or gate.is_disturbed or count == 0 then
      gate.window = new_window(now)
    elseif elapsed_ms >= (is_enough and MIN_WINDOW_MS or MAX_WINDOW_MS) then
      judge_window(gate, now)
      gate.window = new_window(now)
    end
    if gate.ceiling and gate.quick.limit >= gate.ceiling then
      gate.quick.limit = gate.ceiling
      gate.quick.full_ms = gate.quick.taken + 1 >= gate.ceiling and now or gate.quick.full_ms
    end
  end

  local function grow_slow(gate, is_burst, now)
    local slow = gate.slow
    if gate.is_asynchronous or now - gate.harmed_ms > HARM_MEMORY_MS and not limits.is_wary(gate, now) then
      gate.is_asynchronous = gate.is_asynchronous or slow.taken >= gate.instance_count * ASYNCHRONOUS_PLACES
      local step = (gate.is_asynchronous or is_burst) and math.min(slow.taken + 1, MAX_STEP) or 1
      slow.limit, slow.full_ms = math.max(slow.limit, slow.taken + math.min(slow.waiting, step)), NEVER
      gate.grown_ms = now
    else
      slow.full_ms = now
      if now - math.max(gate.harmed_ms, gate.stepped_ms) > STEP_MS then
        slow.limit, gate.stepped_ms = slow.limit + math.max(1, slow.limit / 10), now
      end
    end
  end

  -- Whether quick requests were prompt since the slow lane last grew. A burst of slow ones cannot wait for them to tell.
  local function has_spared_quick(gate, now)
    local is_burst_coming = gate.slow.waiting > 2 * gate.instance_count * BURST_PLACES
    local has_witness = is_burst_coming or gate.quick.taken == 0 or now - gate.grown_ms > WITNESS_MS
    return has_witness and now - gate.delayed_ms > DELAY_MEMORY_MS
  end

  -- `duration_ms` is that of the slowest instance. `lane` lacks places; without one, the probe only shows the best time.
  function limits.note_probe(gate, lane, duration_ms, now)
    if gate.is_disturbed then
      return
    end
    -- The best time is forgotten by and by, because a release may make the health path slower.
    local best_ms = gate.best_probe_ms or duration_ms
    gate.best_probe_ms = math.min(duration_ms, lane and best_ms or 2 * best_ms + 1)
    local has_many = lane and lane.taken >= gate.instance_count * BURST_PLACES
    local is_burst = has_many and (gate.is_asynchronous or lane.waiting > 2 * lane.taken)
    local is_late = duration_ms > 1.5 * gate.best_probe_ms + (is_burst and BURST_SLACK_MS or PROBE_SLACK_MS)
    -- One probe may be late, or find a worker, by chance.
    gate.late_share = 0.7 * gate.late_share + (is_late and 0.3 or 0)
    if gate.late_share > 0.5 or duration_ms > PROBE_BLOCKED_MS then
      gate.late_probe_ms, gate.slow.full_ms = now, now
      gate.is_asynchronous = gate.is_asynchronous and duration_ms < PROBE_BLOCKED_MS
    elseif is_late or gate.late_share > 0.2 then
      return
    elseif lane == gate.slow then
      -- Quick requests are the only probe that passes the database.
      if is_burst or gate.is_asynchronous or has_spared_quick(gate, now) then
        grow_slow(gate, is_burst, now)
      end
    elseif lane and not limits.is_wary(gate, now) then
      local most = math.max(gate.instance_count * PROBED_PLACES, gate.proven * PROBED_FACTOR)
      lane.limit = math.max(lane.limit, math.min(2 * lane.taken, most))
    end
  end
end

-- An application's gate: each request takes a place, waits for one in a line, or is turned away.
-- The caller describes a request, and gets `request:decide(is_admitted)`, now or later.
local gates = {}
do
  local BUYER, SESSION, WRITE, RETURNING, VISITOR, CRAWLER = 1, 2, 3, 4, 5, 6
  -- A request is slow if its route usually takes SLOW_MS, or if the first one has not ended within FIRST_SLOW_MS.
  local SLOW_MS, FIRST_SLOW_MS = 2000, 1000
  -- Responses come too late to show that there is room for requests that take this long.
  local PROBED_MS, FIRST_PROBED_MS = 500, 250
  local BEST_PROBE_INTERVAL_MS = 60000
  -- A full lane is overloaded once its arrivals exceed its admissions by the work of this time. A backlog after a pause
  -- is no overload, because it shrinks.
  local OVERLOAD_MS, RATE_MEMORY_MS = 3000, 10000
  -- Without a crowd, a lane is given longer: an application that starts, or has just become slower, will catch up.
  local USUAL_OVERLOAD_MS = 8000
  -- After the loss of an instance it will not.
  local LOSS_OVERLOAD_MS = 1000
  -- Under overload, a line has work for LINE_MS, and its requests wait for WAIT_MS by their class.
  local LINE_MS, MIN_LINE_MS, WAIT_MS = 1000, 300, { 8000, 8000, 8000, 2000, 1500, 1500 }
  local MAX_WAIT_MS, MAX_WAITING = 10000, 4096
  -- A fixed limit holds during a pause too, so requests wait for as long as a single instance may take to move.
  local PAUSE_WAIT_MS = 45000
  -- Each admission looks at every line. Beyond this many, those of a class share one.
  local MAX_LINES = 100
  -- The requests that one pass or one address may have in a better class at once: a quarter of the places, within these.
  local MIN_CLAIMS, MAX_CLAIMS = 3, 6
  -- A line for URLs that others have asked for gets this many times the places of another.
  local FAMILIAR_SHARE = 4
  -- Routes that are quicker than this get no more places for it.
  local CHEAP_MS = 100

  local function add(counts, key, change)
    local count = (counts[key] or 0) + change
    counts[key] = count > 0 and count or nil
  end

  -- present: the requests that wait or have a place, by class and by holder. held: the places by line and by instance.
  local function new_lane()
    local lane = { taken = 0, waiting = 0, lines = {}, line_count = 0, present = {}, held = {}, turn = 0 }
    -- demand: the places that the present arrivals need. rate: the most admissions lately, for each millisecond.
    lane.arrived_ms, lane.admitted, lane.demand, lane.rate, lane.surplus = 0, 0, 0, 0, 0
    return lane
  end

  function gates.new(fixed, now)
    local gate = { routes = routes.new_tree(), quick = new_lane(), slow = new_lane(), places = {}, instances = {} }
    gate.lanes, gate.counted_ms = { gate.quick, gate.slow }, now
    limits.start(gate, fixed, now)
    return gate
  end

  -- `names` are the servers that are in use. `has_loss`: another one has failed, as opposed to being drained.
  function gates.use_instances(gate, names, has_loss)
    gate.instances, gate.has_loss = names, has_loss
    limits.count_instances(gate, #names)
  end

  function gates.is_contended(gate, now)
    -- The first responses to a crowd may take seconds.
    local is_onset = gate.quick.waiting > 0 and limits.is_clear_crowd(gate)
    return is_onset or limits.is_wary(gate, now) or gate.slow.waiting > 0 or limits.is_full(gate, gate.slow, now)
  end

  local function is_slow(route)
    return (route.usual_ms or 0) >= SLOW_MS or not route.usual_ms and (route.oldest_ms or 0) >= FIRST_SLOW_MS
  end

  local function lane_of(gate, route)
    return is_slow(route) and not gate.fixed and gate.slow or gate.quick
  end

  -- Returns a request's class, and who claims it. What exceeds a holder's share is an ordinary visitor's request.
  local function classify(lane, request)
    local most = math.max(MIN_CLAIMS, math.min(lane.limit / 4, MAX_CLAIMS))
    local pass, address = request.pass, request.address
    local may_use_pass = pass and (lane.present[pass.holder] or 0) < most
    if may_use_pass and (pass.kind == "write" or pass.kind == "session" and request.is_write) then
      return BUYER, pass.holder
    elseif request.is_crawler and not request.is_write then
      return CRAWLER
    elseif may_use_pass and pass.kind == "session" then
      return SESSION, pass.holder
    elseif request.is_write and (lane.present[address] or 0) < most then
      -- Anybody can send a POST, so all of them together get half of the places.
      if (lane.present[WRITE] or 0) < math.max(most, lane.limit / 2) then
        return WRITE, address
      end
    elseif may_use_pass and pass.kind == "turn" then
      return RETURNING, pass.holder
    end
    return VISITOR
  end

  -- Within a class, lines share the places evenly. Only those who return from the waiting page go by their first try.
  local function line_name(request)
    if request.class == RETURNING then
      return "turn " .. request.pass.since_s
    elseif request.class <= WRITE then
      return request.class .. " " .. request.address
    end
    return request.class .. (request.is_familiar and " familiar " or " new ") .. request.route.name
  end

  local function count_present(request, change)
    add(request.lane.present, request.class, change)
    if request.holder then
      add(request.lane.present, request.holder, change)
    end
  end

  local function count_place(gate, request, change)
    local lane = request.lane
    lane.taken, gate.places[request] = lane.taken + change, change > 0 or nil
    add(lane.held, request.line, change)
    add(lane.held, request.class, change)
    if request.instance then
      add(lane.held, request.instance, change)
    end
  end

  -- While places are scarce the gate chooses, because the balancer would count streams too. A new route may be slow.
  local function choose_instance(gate, lane, route, now)
    if not (gate.fixed or lane == gate.slow or not route.usual_ms or limits.is_wary(gate, now)) then
      return nil
    end
    local chosen, fewest, count = nil, math.huge, #gate.instances
    gate.rotation = (gate.rotation or 0) + 1
    for index = 1, count do
      local name = gate.instances[(gate.rotation + index) % count + 1]
      -- A slow request keeps its worker for long, so it counts as the two places that a worker has.
      local places = 2 * (gate.slow.held[name] or 0) + (lane == gate.quick and lane.held[name] or 0)
      if places < fewest then
        chosen, fewest = name, places
      end
    end
    return chosen
  end

  local function admit(gate, request, now)
    local lane = request.lane
    request.instance = not request.is_bound and choose_instance(gate, lane, request.route, now) or nil
    count_place(gate, request, 1)
    request.admitted_ms, request.company, request.is_first = now, lane.taken, routes.begin_first(request.route)
    lane.admitted, lane.surplus = lane.admitted + 1, math.max(0, lane.surplus - 1)
    lane.turn = request.class == RETURNING and request.pass.since_s or lane.turn
    request:decide(true)
  end

  local function refuse(gate, request, now)
    if request.lane == gate.quick and not request.has_left then
      gate.refused_ms = now
    end
    count_present(request, -1)
    request:decide(false)
  end

  -- Buyers have a reserve, so that they wait neither for a place nor for slow requests of others.
  local function has_room(gate, lane, class)
    if lane.taken == 0 or lane.taken + 0.5 < lane.limit then
      return true
    end
    return class == BUYER and not gate.fixed and (lane.held[BUYER] or 0) < math.max(lane.limit, gate.quick.limit) / 2
  end

  local function bearable_surplus(gate, lane)
    local is_usual = lane == gate.quick and not gate.fixed and not limits.is_crowd(gate)
    local overload_ms = gate.has_loss and LOSS_OVERLOAD_MS or is_usual and USUAL_OVERLOAD_MS or OVERLOAD_MS
    return math.max(lane.rate * overload_ms, MIN_CLAIMS)
  end

  local function is_overloaded(gate, lane, now)
    return limits.is_full(gate, lane, now) and lane.surplus > bearable_surplus(gate, lane)
  end

  -- Whether an overloaded lane would not reach a new request in time.
  local function is_hopeless(gate, lane, request)
    local length = 0
    if request.class == RETURNING and request.pass.since_s > lane.turn + 1 then
      length = lane.present[RETURNING] - (lane.held[RETURNING] or 0)
    elseif request.class > RETURNING and lane.lines[request.line] then
      length = lane.lines[request.line].last - lane.lines[request.line].first + 1
    end
    local rate, line_ms = lane.rate, LINE_MS
    if lane == gate.quick and request.route.usual_ms then
      rate = math.max(rate, lane.working / request.route.usual_ms)
      -- In the line that holds the crowd, a visitor has the less time for waiting, the longer the page takes.
      if length > lane.waiting / 2 then
        line_ms = math.max(MIN_LINE_MS, math.min(LINE_MS, 1.5 * (LINE_MS - request.route.usual_ms)))
      end
    end
    return length > math.max(2, rate * line_ms)
  end

  local function enter(gate, request, now)
    local lane = lane_of(gate, request.route)
    request.lane = lane
    request.class, request.holder = classify(lane, request)
    request.line = line_name(request)
    if lane.line_count >= MAX_LINES and not lane.lines[request.line] then
      request.line = request.class .. " others"
    end
    count_present(request, 1)
    lane.arrived_ms = lane.arrived_ms + (request.route.usual_ms or CHEAP_MS)
    lane.demand = math.max(lane.demand, lane.arrived_ms / LINE_MS)
    lane.surplus = lane.surplus + (limits.is_full(gate, lane, now) and 1 or 0)
    -- Whenever there is room, nobody of that class waits.
    if has_room(gate, lane, request.class) then
      admit(gate, request, now)
    elseif lane.waiting >= MAX_WAITING or is_overloaded(gate, lane, now) and is_hopeless(gate, lane, request) then
      refuse(gate, request, now)
    else
      local line = lane.lines[request.line] or { first = 1, last = 0 }
      lane.line_count = lane.line_count + (line.last == 0 and 1 or 0)
      line.last, lane.waiting, lane.lines[request.line] = line.last + 1, lane.waiting + 1, line
      line[line.last] = request
    end
  end

  local function take_first(lane, name)
    local line = lane.lines[name]
    local request = line[line.first]
    line[line.first], line.first, lane.waiting = nil, line.first + 1, lane.waiting - 1
    if line.first > line.last then
      lane.lines[name], lane.line_count = nil, lane.line_count - 1
    end
    return request
  end

  -- The lowest rank in a class goes first. The longer a route takes, the fewer places it gets beside the others.
  local function rank_line(lane, name, first)
    if first.class == RETURNING then
      return first.pass.since_s
    elseif first.class <= WRITE then
      return lane.held[name] or 0
    end
    local cost_ms = math.max(first.route.usual_ms or FIRST_SLOW_MS, CHEAP_MS)
    return (lane.held[name] or 0) * cost_ms / (first.is_familiar and FAMILIAR_SHARE or 1)
  end

  local function find_next(lane)
    local best, best_rank
    for name, line in pairs(lane.lines) do
      local request = line[line.first]
      local rank = rank_line(lane, name, request)
      local is_ahead = best and (rank < best_rank or rank == best_rank and request.arrived_ms < best.arrived_ms)
      if not best or request.class < best.class or request.class == best.class and is_ahead then
        best, best_rank = request, rank
      end
    end
    return best
  end

  local function call_next(gate, lane, now)
    while lane.waiting > 0 and has_room(gate, lane, lane.present[BUYER] ~= lane.held[BUYER] and BUYER) do
      local request = take_first(lane, find_next(lane).line)
      if request.has_left then
        count_present(request, -1)
      elseif lane ~= lane_of(gate, request.route) then
        count_present(request, -1)
        enter(gate, request, now)
      else
        admit(gate, request, now)
      end
    end
  end

  -- Fields of `request`: url, is_write, address, pass, is_crawler, deadline_ms, and is_bound if its server is given.
  function gates.arrive(gate, request, now)
    request.route, request.arrived_ms = routes.find(gate.routes, request.is_write, request.url), now
    request.is_familiar = routes.is_familiar(gate.routes, request.url)
    enter(gate, request, now)
  end

  local function vacate(gate, request)
    count_place(gate, request, -1)
    count_present(request, -1)
  end

  -- At the headers of the response, so that streams and downloads hold no place; or when the request fails.
  function gates.leave(gate, request, is_answered, now)
    request.has_left = true
    if is_answered and request.admitted_ms then
      limits.note_response(gate, request, now)
    elseif request.admitted_ms then
      limits.note_failure(gate, request)
    end
    if request.is_first then
      routes.end_first(request.route)
    end
    if gate.places[request] then
      vacate(gate, request)
      call_next(gate, request.lane, now)
    end
  end

  -- A request that takes far too long gives up its quick place. It may be a long poll on a route that is mostly quick.
  local function review_places(gate, now)
    local overdue = {}
    for request in pairs(gate.places) do
      local route, age_ms = request.route, now - request.admitted_ms
      if not route.usual_ms then
        route.oldest_ms = math.max(route.oldest_ms or 0, age_ms)
      end
      local is_overdue = is_slow(route) or age_ms > SLOW_MS + (route.usual_ms or 0) + gate.slowdown_ms
      if is_overdue and route.usual_ms and not is_slow(route) then
        limits.note_overdue(gate, request)
      end
      if request.lane == gate.quick and not gate.fixed and is_overdue or now > request.deadline_ms then
        overdue[#overdue + 1] = request
      end
    end
    for _, request in ipairs(overdue) do
      vacate(gate, request)
      request.is_long = limits.is_overtaken(gate, request)
      if request.is_long then
        routes.note_long(request.route, 2 * SLOW_MS)
      elseif request.route.usual_ms and not is_slow(request.route) then
        limits.restrain_slow(gate, 1, request.admitted_ms, now)
      end
      if is_slow(request.route) and now <= request.deadline_ms then
        request.lane = gate.slow
        count_present(request, 1)
        count_place(gate, request, 1)
      end
    end
  end

  local function review_lines(gate, lane, now)
    local is_full, is_overloaded_now = limits.is_full(gate, lane, now), is_overloaded(gate, lane, now)
    local max_wait_ms = gate.fixed and limits.is_catching_up(gate, now) and PAUSE_WAIT_MS or MAX_WAIT_MS
    for name, line in pairs(lane.lines) do
      local wait_ms = is_overloaded_now and WAIT_MS[line[line.first].class] or max_wait_ms
      while line[line.first] and now - line[line.first].arrived_ms > wait_ms do
        local request = take_first(lane, name)
        -- Nobody is turned away from an application that only pauses or hangs.
        if is_full or gate.fixed or request.has_left then
          refuse(gate, request, now)
        else
          admit(gate, request, now)
        end
      end
    end
  end

  local function count_rates(gate, now)
    local elapsed_ms = now - gate.counted_ms
    if elapsed_ms >= LINE_MS then
      gate.counted_ms = now
      for _, lane in ipairs(gate.lanes) do
        lane.rate = math.max(lane.admitted / elapsed_ms, lane.rate * math.exp(-elapsed_ms / RATE_MEMORY_MS))
        local most = limits.is_full(gate, lane, now) and 1.5 * bearable_surplus(gate, lane) or 0
        lane.demand, lane.surplus = lane.arrived_ms / elapsed_ms, math.min(lane.surplus, most)
        lane.arrived_ms, lane.admitted = 0, 0
      end
      limits.note_demand(gate, elapsed_ms, now)
      limits.review_failures(gate, elapsed_ms, now)
    end
  end

  -- To be called every few hundredths of a second. Returns whether the gate has any request.
  -- `is_disturbed`: a leader is changing, so durations say nothing about the load.
  function gates.tick(gate, is_disturbed, now)
    gate.is_disturbed = is_disturbed
    limits.adjust(gate, now)
    count_rates(gate, now)
    review_places(gate, now)
    for _, lane in ipairs(gate.lanes) do
      call_next(gate, lane, now)
      review_lines(gate, lane, now)
    end
    return next(gate.places) ~= nil
  end

  local function find_lane_to_probe(gate, now)
    if gate.slow.waiting > 0 then
      return gate.slow
    end
    for _, line in pairs(limits.is_wary(gate, now) and {} or gate.quick.lines) do
      local route = line[line.first].route
      if route.usual_ms and route.usual_ms + gate.slowdown_ms >= PROBED_MS then
        return gate.quick
      elseif not route.usual_ms and (route.oldest_ms or 0) >= FIRST_PROBED_MS then
        return gate.quick
      end
    end
    return nil
  end

  -- Returns whether the caller should request the health path of each instance, and then call `end_probe`.
  function gates.begin_probe(gate, now)
    if gate.fixed or gate.probe or not next(gate.places) then
      return false
    end
    local lane = find_lane_to_probe(gate, now)
    if not lane and (limits.is_wary(gate, now) or now < (gate.next_best_probe_ms or now)) then
      return false
    end
    gate.probe, gate.next_best_probe_ms = { lane = lane }, now + BEST_PROBE_INTERVAL_MS
    return true
  end

  function gates.end_probe(gate, duration_ms, now)
    local lane = gate.probe.lane
    gate.probe = nil
    limits.note_probe(gate, lane, duration_ms, now)
    if lane then
      call_next(gate, lane, now)
    end
  end
end

-- Connects the gates to HAProxy's requests. See docs/explanation/overload.md.
-- The places that this edge host has on each instance, if the cluster file says it.
local FIXED_PLACES = { }
local PROBE_TIMEOUT_S = 2
-- The requests that were under way at a change of leader take about this long to end.
local DISTURBED_MS = 3000
-- A place is taken back this long after its request's timeout, should HAProxy have ended that without a word.
local GRACE_MS = 60000
-- HAProxy does not notice that a connection is closed before its request has a server. So the edge lists those here.
local DEPARTURES, MAX_READ_BYTES = "/edge/departures", 100000
local departures_read = 0
-- By application, and by the request's id.
local gate_of, waiting = {}, {}

local function find_gate(application)
  gate_of[application] = gate_of[application] or gates.new(FIXED_PLACES[application], now_ms())
  return gate_of[application]
end

local function decide(request, is_admitted)
  request.is_admitted = is_admitted
  if request.bell then
    waiting[request.id] = nil
    request.bell:push(true)
  end
end

local function dismiss_departed()
  local file = next(waiting) and io.open(DEPARTURES)
  if not file then
    return
  end
  -- The edge empties the file from time to time.
  local size = file:seek("end")
  file:seek("set", math.max(size >= departures_read and departures_read or 0, size - MAX_READ_BYTES))
  for id in file:lines() do
    if waiting[id] then
      gates.leave(waiting[id].gate, waiting[id], false, now_ms())
      decide(waiting[id], false)
    end
  end
  departures_read = file:seek()
  file:close()
end

local function probe(application, gate, host_addresses)
  local slowest_ms = 0
  for _, address in ipairs(host_addresses) do
    local began_ms = now_ms()
    ask_host(address, "/probe/" .. application, PROBE_TIMEOUT_S)
    slowest_ms = math.max(slowest_ms, now_ms() - began_ms)
  end
  gates.end_probe(gate, slowest_ms, now_ms())
end

-- Tells the gates which servers are in use, and lets their time pass. Returns whether any has a request.
local function tend_gates(entries)
  local names, addresses, has_loss, has_requests = {}, {}, {}, false
  dismiss_departed()
  for _, entry in ipairs(entries) do
    local application = entry.application
    names[application], addresses[application] = names[application] or {}, addresses[application] or {}
    if entry.is_in_use then
      table.insert(names[application], entry.name)
      table.insert(addresses[application], entry.address)
    end
    has_loss[application] = has_loss[application] or entry.has_failed
  end
  for application, in_use in pairs(names) do
    local gate = find_gate(application)
    gates.use_instances(gate, in_use, has_loss[application])
    has_requests = gates.tick(gate, is_changing(DISTURBED_MS), now_ms()) or has_requests
    if #in_use > 0 and gates.begin_probe(gate, now_ms()) then
      core.register_task(probe, application, gate, addresses[application])
    end
  end
  return has_requests
end

local function describe_request(txn)
  local pass, method = txn:get_var("txn.pass"), txn.sf:method()
  if pass then
    local kind, since_s = pass:match("^(%a+)%.(%d+)")
    pass = { kind = kind, since_s = tonumber(since_s), holder = pass }
  end
  return {
    id = txn:get_var("txn.id") or "",
    url = txn.sf:pathq(),
    is_write = method ~= "GET" and method ~= "HEAD" and method ~= "OPTIONS",
    address = txn.sf:req_hdr("X-Real-IP"),
    pass = pass,
    is_crawler = txn:get_var("txn.is_crawler") ~= nil,
    deadline_ms = now_ms() + (txn:get_var("txn.silence_ms") or 0) + GRACE_MS,
    decide = decide,
  }
end

-- Sets txn.is_refused; or txn.waited_ms, and txn.instance if the gate has chosen one. `choice` is "bound" if it may not.
core.register_action("admit", { "http-req" }, function(txn, choice)
  local gate, request = gate_of[txn:get_var("txn.application")], describe_request(txn)
  -- An unknown application has no backend either.
  if not gate then
    return
  end
  request.gate, request.is_bound = gate, choice == "bound"
  txn:set_priv(request)
  gates.arrive(gate, request, now_ms())
  if request.is_admitted == nil then
    request.bell, waiting[request.id] = core.queue(), request
    request.bell:pop_wait()
  end
  if not request.is_admitted then
    txn:set_var("txn.is_refused", 1)
    return
  end
  txn:set_var("txn.waited_ms", request.admitted_ms - request.arrived_ms)
  if request.instance then
    txn:set_var("txn.instance", request.instance)
  end
end, 1)

-- No rule runs after every kind of failure, but the log's format is evaluated for each request: see web.cfg.
core.register_fetches("leave", function(txn)
  local request = txn:get_priv()
  if request and request.gate and not request.has_left then
    local server = txn:get_var("txn.answered_by")
    if server then
      answered_ms[server] = now_ms()
    end
    waiting[request.id] = nil
    gates.leave(request.gate, request, server ~= nil, now_ms())
  end
  return ""
end)

core.register_cli({ "show", "places" }, "show places", function(applet)
  for application, gate in pairs(gate_of) do
    for name, lane in pairs({ quick = gate.quick, slow = gate.slow }) do
      applet:send(("%s %s: %d of %.0f taken, %d waiting\n"):format(application, name, lane.taken, lane.limit, lane.waiting))
    end
  end
end)

core.register_init(function()
  for farm, backend in pairs(core.backends) do
    for name, server in pairs(backend.servers) do
      if farm:find("^host_") then
        hosts[name] = { server = server, variable = "proc.unwell_" .. name:gsub("-", "_") }
      elseif farm:find("^web_") then
        local host = server:tracking():get_name()
        local entry = { server = server, name = name, host = host, application = farm:sub(5), out = false }
        servers[#servers + 1], entry.address = entry, server:get_addr():match("[^:]+")
        entry.is_single = name:find(":backup$") or backend.servers[name .. ":backup"]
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

local function is_unwell(entry, host)
  local is_late = host.unwell:find(" " .. entry.application .. "/late", 1, true)
  local busy_ms = is_late and gates.is_contended(find_gate(entry.application), now_ms()) and CONTENDED_BUSY_MS or BUSY_MS
  local is_busy = is_late and now_ms() - (answered_ms[entry.name] or 0) < busy_ms
  return host.unwell:find(" " .. entry.application .. ":", 1, true) ~= nil and not is_busy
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
    local is_drained = file_exists(MARKS .. entry.name)
    local out = is_drained or is_unwell(entry, host)
    -- The backup servers of a single instance stay in use: they hold its requests.
    if out ~= entry.out and not entry.name:find(":backup$") then
      entry.out, entry.changed_ms = out, now_ms()
    end
    entry.is_in_use = not (out or host.is_down or entry.name:find(":backup$"))
    entry.has_failed = not (entry.is_in_use or is_drained or entry.is_single)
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
  return tend_gates(servers) or #busy > 0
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
    if entry.application == application and entry.is_in_use and release_of(entry.name) ~= release then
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
