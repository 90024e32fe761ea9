"""Renders the declarations in rustdoc's JSON as Rust, for `.ci/api`.

Types are named without their module, so that moving one inside a crate changes nothing. A construct
that this module does not know is an error, so that no part of a signature is silently left out.
"""


def only(node):
    """Returns the name and the content of a serialized enum variant."""
    if isinstance(node, str):
        return node, None
    [variant] = node.items()
    return variant


def listed(render, nodes, separator=", "):
    return separator.join(map(render, nodes))


def prefixed(prefix, text):
    return prefix + text if text else ""


def angled(parts):
    return f"<{', '.join(parts)}>" if parts else ""


def type_(node):
    match only(node):
        case "resolved_path", inner:
            return path(inner)
        case "generic" | "primitive", name:
            return "!" if name == "never" else name
        case "tuple", types:
            return f"({listed(type_, types)}{',' * (len(types) == 1)})"
        case "slice", element:
            return f"[{type_(element)}]"
        case "array", inner:
            return f"[{type_(inner['type'])}; {inner['len']}]"
        case "borrowed_ref", inner:
            lifetime = f"{inner['lifetime']} " if inner["lifetime"] else ""
            return f"&{lifetime}{'mut ' * inner['is_mutable']}{type_(inner['type'])}"
        case "raw_pointer", inner:
            return f"*{'mut' if inner['is_mutable'] else 'const'} {type_(inner['type'])}"
        case "impl_trait", inner:
            return f"impl {bounds(inner)}"
        case "dyn_trait", inner:
            traits = [binder(trait) + path(trait["trait"]) for trait in inner["traits"]]
            return f"dyn {' + '.join(traits)}{prefixed(' + ', inner['lifetime'])}"
        case "function_pointer", inner:
            inputs = ", ".join(type_(input_type) for _, input_type in inner["sig"]["inputs"])
            return f"{binder(inner)}fn({inputs}){output(inner['sig'])}"
        case "qualified_path", inner:
            owner = type_(inner["self_type"])
            if inner["trait"] and inner["trait"]["path"]:
                owner = f"<{owner} as {path(inner['trait'])}>"
            return f"{owner}::{inner['name']}{arguments(inner['args'])}"
    raise ValueError(f"unknown kind of type: {node}")


def path(node):
    return node["path"].split("::")[-1] + arguments(node["args"])


def arguments(node):
    if node is None:
        return ""
    match only(node):
        case "parenthesized", inner:
            return f"({listed(type_, inner['inputs'])}){output(inner)}"
        case "angle_bracketed", inner:
            return angled([*map(term, inner["args"]), *map(constraint, inner["constraints"])])
    raise ValueError(f"unknown kind of arguments: {node}")


def term(node):
    match only(node):
        case "type", inner:
            return type_(inner)
        case "lifetime" | "param", name:
            return name
        case "const" | "constant", inner:
            return inner["expr"]
    raise ValueError(f"unknown kind of argument: {node}")


def constraint(node):
    kind, inner = only(node["binding"])
    return node["name"] + (f" = {term(inner)}" if kind == "equality" else f": {bounds(inner)}")


def output(signature):
    return f" -> {type_(signature['output'])}" if signature["output"] else ""


def binder(node):
    """Renders `for<'a> `, if there is one."""
    names = angled([parameter["name"] for parameter in node["generic_params"]])
    return f"for{names} " if names else ""


def bound(node):
    match only(node):
        case "trait_bound", inner:
            return binder(inner) + "?" * (inner["modifier"] == "maybe") + path(inner["trait"])
        case "outlives", lifetime:
            return lifetime
        case "use", captures:
            return f"use<{listed(term, captures)}>"
    raise ValueError(f"unknown kind of bound: {node}")


def bounds(nodes):
    return listed(bound, nodes, " + ")


def parameters(generics):
    rendered = []
    for parameter in generics["params"]:
        name = parameter["name"]
        kind, inner = only(parameter["kind"])
        if kind == "lifetime":
            rendered.append(name + prefixed(": ", " + ".join(inner["outlives"])))
        elif kind == "const":
            rendered.append(f"const {name}: {type_(inner['type'])}{prefixed(' = ', inner['default'])}")
        # An `impl Trait` argument is shown where it is used.
        elif not inner["is_synthetic"]:
            default = inner["default"] and type_(inner["default"])
            rendered.append(name + prefixed(": ", bounds(inner["bounds"])) + prefixed(" = ", default))
    return angled(rendered)


def predicate(node):
    match only(node):
        case "bound_predicate", inner:
            return f"{binder(inner)}{type_(inner['type'])}: {bounds(inner['bounds'])}"
        case "lifetime_predicate", inner:
            return f"{inner['lifetime']}: {' + '.join(inner['outlives'])}"
    raise ValueError(f"unknown kind of predicate: {node}")


def where(generics):
    # The order of the predicates that rustdoc infers for `Send` and `Sync` is arbitrary.
    return prefixed(" where ", ", ".join(sorted(map(predicate, generics["where_predicates"]))))


def function(inner):
    """Renders the parameters and the result. Callers cannot depend on the names of arguments."""
    receivers = {"Self": "self", "&Self": "&self", "&mut Self": "&mut self"}
    inputs = []
    for name, input_type in inner["sig"]["inputs"]:
        rendered = type_(input_type)
        inputs.append(receivers.get(rendered, f"self: {rendered}") if name == "self" else rendered)

    header = inner["header"]
    keywords = "const " * header["is_const"] + "async " * header["is_async"] + "fn"
    generics = inner["generics"]
    return f"{keywords}{parameters(generics)}({', '.join(inputs)}){output(inner['sig'])}{where(generics)}"


def declaration(kind, inner):
    """Renders an item, without its name."""
    match kind:
        case "function":
            return function(inner)
        case "struct" | "enum":
            return kind + parameters(inner["generics"]) + where(inner["generics"])
        case "trait":
            supertraits = prefixed(": ", bounds(inner["bounds"]))
            return f"trait{parameters(inner['generics'])}{supertraits}{where(inner['generics'])}"
        case "type_alias" | "assoc_type":
            limits = prefixed(": ", bounds(inner.get("bounds", [])))
            value = prefixed(" = ", inner["type"] and type_(inner["type"]))
            return f"type{parameters(inner['generics'])}{limits}{value}{where(inner['generics'])}"
        case "constant" | "assoc_const":
            return f"const: {type_(inner['type'])}"
        case "struct_field":
            return f"field: {type_(inner)}"
        case "variant" | "macro" | "proc_macro":
            return kind
    raise ValueError(f"unknown kind of item: {kind}")


def impl(inner):
    """Renders the header of an `impl` block."""
    trait = f"{path(inner['trait'])} for " if inner["trait"] else ""
    return f"impl{parameters(inner['generics'])} {trait}{type_(inner['for'])}{where(inner['generics'])}"
