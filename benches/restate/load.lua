-- The script of wrk for `scale restate`. Its arguments are a path with %d for the key, the first key,
-- and the number of keys.
local number, endings = 0, {}

function init(args)
  first, keys = tonumber(args[2]), tonumber(args[3])
  wrk.headers["content-type"] = "application/json"
  -- The requests are prepared around their keys, because wrk shares the cores with the server.
  for index = 0, 9999 do
    local text = ""
    for _ = 1, 98 do text = text .. string.char(math.random(97, 122)) end
    local whole = wrk.format("POST", args[1], nil, '"' .. text .. '"')
    beginning, endings[index] = whole:match("^(.-)%%d(.*)$")
  end
end

function request()
  number = number + 1
  return beginning .. (first + number % keys) .. endings[number % 10000]
end

-- Prints the successes, the failures, the duration and the 99th percentile, in microseconds.
function done(summary, latency)
  local errors = summary.errors
  local failed = errors.connect + errors.read + errors.write + errors.timeout + errors.status
  local ok = summary.requests - errors.status
  print(("[%d, %d, %d, %d]"):format(ok, failed, summary.duration, latency:percentile(99)))
end
