-- Returns the library `table`, with limits for its positions. See sandbox.lua.
local position = ...
local sort = table.sort

local tables = {concat = table.concat, getn = table.getn, maxn = table.maxn}
function tables.insert(t, ...)
  if select('#', ...) == 2 then position(...) position(#t) end
  return table.insert(t, ...)
end
function tables.remove(t, ...) position(#t) return table.remove(t, ...) end
function tables.sort(t, less)
  sort(t, function(a, b) if less then return less(a, b) end return a < b end)
end

return tables
