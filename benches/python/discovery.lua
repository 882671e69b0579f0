-- The script for wrk of discovery.py, for one thread. Its last line has the correct answers, the failures and the microseconds.
--
-- Arguments: GET PATH EXPECTED_ANSWER, or PUT PATH BODY PREFIX_OF_SERVICES NUMBER_OF_SERVICES

correct, wrong = 0, 0
local worker, expected

function setup(thread)
    worker = thread
end

function init(arguments)
    local method, path, body, prefix, services = unpack(arguments)
    if method == "GET" then
        local lookup = wrk.format(method, path)
        expected = body
        request = function() return lookup end
        return
    end
    local instance = 0
    wrk.headers["content-type"] = "application/json"
    request = function()
        instance = instance + 1
        local names = { SERVICE = prefix .. instance % services, INSTANCE = instance }
        return wrk.format(method, (path:gsub("%u+", names)), nil, (body:gsub("%u+", names)))
    end
end

function response(status, _, body)
    if status == 200 and (expected == nil or body == expected) then
        correct = correct + 1
    else
        wrong = wrong + 1
    end
end

function done(summary)
    local errors = summary.errors
    local failed = worker:get("wrong") + errors.connect + errors.read + errors.write + errors.timeout
    print(string.format("%d %d %d", worker:get("correct"), failed, summary.duration))
end
