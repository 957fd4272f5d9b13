-- Returns `pcall`, the metatable of strings, and a function that gives a script its globals for one call.
--
-- Calls share the functions of this file. So these must keep nothing of a call, and no script may reach a table that
-- outlasts its call: there is no `getmetatable` and no `getfenv`, and the libraries are copies.
--
-- The limits on steps and time are checked between steps of Lua. So no function in C that a script can reach may run
-- for long, and no script may catch the error of a limit.
local command, check, check_error, sha1hex, seed, draw, open_math, open_string, open_table = ...
local format, sub = string.format, string.sub

local function position(number)
  number = tonumber(number)
  if not (number and number >= 0 and number <= 2 ^ 24) then error('position out of range', 0) end
  return number - number % 1
end

local libraries = {math = open_math(seed, draw), string = open_string(check), table = open_table(position)}
local of_strings = {}

-- The libraries of the current call. Copying takes longer than most scripts run, so each is copied at its first use.
local copies
local function library(name)
  if not copies[name] then
    local copy = {}
    for key, value in next, libraries[name] do copy[key] = value end
    copies[name] = copy
    if name == 'string' then of_strings.__index = copy end
  end
  return copies[name]
end

local function first_method(_, name) return library('string')[name] end

local function try(...)
  local arguments = {...}
  for i = 1, select('#', ...) do
    local argument = arguments[i]
    if type(argument) == 'number' then
      local is_short_integer = argument % 1 == 0 and -1e14 < argument and argument < 1e14
      arguments[i] = is_short_integer and tostring(argument) or format('%.17g', argument)
    elseif type(argument) ~= 'string' then
      return {err = 'ERR Lua redis lib command arguments must be strings or integers'}
    end
  end
  check()
  return command(arguments)
end
local function call(...)
  local reply = try(...)
  if type(reply) == 'table' and reply.err then error(reply) end
  return reply
end
local function error_reply(text) return {err = text} end
local function status_reply(text) return {ok = text} end
local function replicate_commands() return true end
local function log() end

local function caught(ok, ...)
  check()
  if not ok then
    check_error((...))
    if type((...)) == 'table' and type((...).err) == 'string' then return false, (...).err end
  end
  return ok, ...
end
local function limited_pcall(...) return caught(pcall(...)) end
local function limited_unpack(t, from, to) return unpack(t, position(from or 1), position(to or #t)) end

-- Libraries that scripts have in Redis.
local missing = {bit = true, cjson = true, cmsgpack = true, struct = true}

local of_globals = {
  __index = function(globals, name)
    if libraries[name] then
      globals[name] = library(name)
      return globals[name]
    end
    if missing[name] then error({err = "UNSUPPORTED a script cannot use the library '" .. name .. "'"}) end
    error("Script attempted to access nonexistent global variable '" .. sub(tostring(name), 1, 128) .. "'", 2)
  end,
}

local function prepare(script, keys, arguments)
  copies = {}
  of_strings.__index = first_method
  setfenv(script, setmetatable({
    assert = assert, error = error, ipairs = ipairs, next = next, pairs = pairs, rawequal = rawequal, rawget = rawget,
    rawset = rawset, select = select, tonumber = tonumber, tostring = tostring, type = type,
    pcall = limited_pcall, unpack = limited_unpack, KEYS = keys, ARGV = arguments,
    redis = {
      call = call, pcall = try, error_reply = error_reply, status_reply = status_reply, sha1hex = sha1hex, log = log,
      replicate_commands = replicate_commands, LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
    },
  }, of_globals))
end

return pcall, of_strings, prepare
