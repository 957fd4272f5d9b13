-- Returns the library `math`, with random numbers that belong to one call. See sandbox.lua.
local seed, draw = ...

-- The original functions only check the arguments.
local random, randomseed = math.random, math.randomseed
function math.random(...) random(...) return draw(...) end
function math.randomseed(...) randomseed(...) seed(...) end

return math
