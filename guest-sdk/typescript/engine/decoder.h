// Checks and converts parsed JSON by the plans of src/runtime/decoders.ts.
#pragma once

#include "quickjs.h"

typedef struct Plan Plan;

// `parts` is an array of the addresses of other plans. A plan is never freed.
Plan *granary_plan(JSContext *ctx, JSValueConst kind, JSValueConst fallback, JSValueConst parts, JSValueConst values);

// Changes `json` in place where it can. Calls `within(error, key)` at each level that an exception leaves.
JSValue granary_decode(JSContext *ctx, const Plan *plan, JSValueConst json, JSValueConst within);
