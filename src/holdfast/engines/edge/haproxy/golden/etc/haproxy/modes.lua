-- Written by Holdfast. Changes made here are shown as drift and undone by the next apply.
-- The mode of an application. Unless it is open, it has a file: the first line is the mode, the rest is a page.
local MODES = "/modes/"
local HOLD_MS, POLL_MS = 60000, 50
-- The modes that have a page.
local RETRY_AFTER_S = { maintenance = 300, closed = 3600 }

-- Forwarded requests that have no response yet. The keys are weak, so a request that is aborted drops out by itself.
local unanswered = setmetatable({}, { __mode = "k" })
-- When each application was last seen on hold. It spares thousands of held requests from reading the same file.
local seen_on_hold_ms = {}

local function now_ms()
  local now = core.now()
  return now.sec * 1000 + now.usec // 1000
end

local function send_page(txn, mode, page)
  local reply = txn:reply({ status = 503, body = page })
  reply:add_header("content-type", "text/html; charset=utf-8")
  reply:add_header("cache-control", "no-store")
  reply:add_header("retry-after", tostring(RETRY_AFTER_S[mode]))
  reply:add_header("x-holdfast-mode", mode)
  txn:done(reply)
end

local function read_mode(txn)
  local application = txn:get_var("txn.application")
  local file = io.open(MODES .. application)
  if not file then
    txn:unset_var("txn.mode")
    return "open"
  end
  local mode, page = file:read("l", "a")
  file:close()
  txn:set_var("txn.mode", mode)
  if RETRY_AFTER_S[mode] then
    send_page(txn, mode, page)
  elseif mode == "forward" and not txn:get_var("txn.is_stream") then
    local request = {}
    txn:set_priv(request)
    unanswered[request] = application
  end
  return mode
end

core.register_action("read_mode", { "http-req" }, function(txn)
  read_mode(txn)
end)

core.register_action("hold", { "http-req" }, function(txn)
  local application, deadline_ms = txn:get_var("txn.application"), now_ms() + HOLD_MS
  while now_ms() < deadline_ms do
    core.msleep(POLL_MS)
    if now_ms() - (seen_on_hold_ms[application] or 0) >= 10 then
      if read_mode(txn) ~= "hold" then
        return
      end
      seen_on_hold_ms[application] = now_ms()
    end
  end
end)

core.register_action("note_response", { "http-res" }, function(txn)
  unanswered[txn:get_priv() or txn] = nil
end)

core.register_cli({ "show", "forwarded" }, "show forwarded <application>", function(applet, _, _, application)
  collectgarbage()
  local count = 0
  for _, name in pairs(unanswered) do
    count = count + (name == application and 1 or 0)
  end
  applet:send(count .. "\n")
end)
