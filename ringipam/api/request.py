"""The base of all requests, and what follows from their declaration.

A request is one struct, a subclass of `Request[ITS ANSWER]`. Its handler in the core receives that very object. With
`@served`, users can send it too: it gets a route, a place in the OpenAPI document, a metric, and a method of `Node`,
`Client` and `AsyncClient`. Its docstring is that of the method and of the route, whose summary is the first line.
`make types` declares the method and its result for editors.

    @served("POST /v1/addresses/{address}/note", "note", "allocate")
    class Note(Request[None], frozen=True):
        '''Store a note on an address.'''

        address: AddressField
        text: Annotated[str, Outer("What to note.")] = ""

Users can set only the fields that have an `Outer`; `fields.py` has the usual ones. The method takes them in their
order, but the timeout last. If users name other things than the struct has, the struct defines the class method
`from_outside`, whose parameters count instead of its fields.
"""

import re
from collections.abc import Awaitable, Callable, Mapping
from functools import cached_property, partial
from inspect import Parameter, Signature, cleandoc, signature
from typing import Annotated, Any, ClassVar, Literal, get_args, get_origin

from msgspec import Meta, Struct, defstruct, to_builtins
from msgspec.structs import replace

from ringipam.api.typed import AsyncMethods, BlockingMethods
from ringipam.errors import RequestError, RingIpamError
from ringipam.model import arguments

Json = dict[str, Any]
Permission = Literal["public", "read", "allocate", "admin"]
"""Who may send a request. Each includes those before it."""
Answer = Struct | RingIpamError | None
REQUIRED = Parameter.empty


class Report(Struct):
    """An answer that users get as it is, as JSON. Fields that are UNSET are left out."""


def as_json(answer: object) -> Any:
    """Return a report as users see it, and any other answer unchanged."""
    return to_builtins(answer) if isinstance(answer, Report) else answer


def dict_name(report: type) -> str:
    """Return the name of a report's `TypedDict` in `ringipam.results`."""
    return f"{report.__name__.removesuffix('Report')}Dict"


def about(text: str) -> Meta:
    """Describe a field of a report in the OpenAPI document."""
    return Meta(description=text)


class Request[A](Struct, frozen=True, gc=False):
    """A request that is answered with an `A`."""

    operation: ClassVar[Operation]
    """Only if users can send it."""
    is_routine: ClassVar[bool] = False
    """Whether it leaves a calm host calm, unless it changes the ring, members or documents (core/timers.py)."""

    def ends_a_use(self) -> bool:
        """Whether it must not begin anew once it has waited, as the holder may have asked again meanwhile (S29)."""
        return False

    def send(self, ask: Callable[[Verb], Awaitable[Answer]]) -> Awaitable[Answer]:
        """Get the answer for a user. A request without a handler can make it from the answers to other requests."""
        return ask(self)

    @staticmethod
    def result(answer: Any) -> Any:
        """Return what the library makes of the answer."""
        return as_json(answer)


Verb = Request[Any]
Ask = Callable[[Verb], Awaitable[Answer]]
"""Sends one request to the node."""


class Outer(Struct, frozen=True, eq=False):
    """How users set a field of a request. What is not given is as in the struct."""

    about: str = ""
    check: Callable[[Any], object] | None = None
    """Turns the user's value into that of the field, or raises RequestError. It never gets None."""
    type: Any = None
    """In JSON."""
    name: str = ""
    parameter: str = ""
    """The name in the library, if it is another one than in HTTP."""
    default: Any = REQUIRED
    """With None, the default of the struct counts."""
    also: Any = None
    """The library's method is declared to take objects of this type too, in place of their text."""

    def parse(self, value: Any) -> Any:
        """Return the value of the field for that of a user. Raises RequestError."""
        return self.check(value) if self.check else value


PLAIN: dict[Any, Callable[[str, Any], Any]] = {
    str: arguments.as_text,
    bool: arguments.as_flag,
    int: arguments.as_integer,
    float: arguments.as_number,
    list[str]: arguments.as_texts,
    dict[str, str]: arguments.as_text_mapping,
    list: arguments.as_list,
    dict: arguments.as_mapping,
}
"""For each type of a field in JSON, what converts the arguments of the library to it."""


def _converter(hint: Any) -> Callable[[str, Any], Any]:
    if get_origin(hint) is Literal:
        return partial(_as_choice, get_args(hint))
    return PLAIN.get(hint) or PLAIN.get(get_origin(hint)) or _converter(get_args(hint)[0])  # annotated, or optional


def _as_choice(choices: tuple[str, ...], name: str, value: object) -> str:
    if (text := arguments.as_text(name, value)) not in choices:
        raise RequestError(f"{name} is {' or '.join(choices)}, not {text[:80]!r}")
    return text


class Operation:
    """A request as users see it. Most is worked out on first use, so that the command line starts quickly."""

    def __init__(self, kind: type[Verb], http: str, name: str, permission: Permission, once: bool, daemon: bool):
        self.kind = kind
        self.name = name
        self.permission = permission
        self.once = once
        self.daemon = daemon
        self.method, *self.paths = http.split()
        self.answer: Any = get_args(kind.__orig_bases__[0])[0]  # type: ignore[attr-defined]
        self.has_method = False
        self._make: Callable[..., Verb] = getattr(kind, "from_outside", kind)

    @cached_property
    def fields(self) -> dict[str, Outer]:
        """What users can set, by its name in the struct."""
        found = {}
        for key, field in signature(self._make).parameters.items():
            if get_origin(field.annotation) is Annotated:
                inner, outer = get_args(field.annotation)
                found[key] = replace(
                    outer,
                    type=outer.type or inner,
                    name=outer.name or key.rstrip("_"),
                    parameter=outer.parameter or outer.name or key,
                    default=field.default if outer.default is REQUIRED else outer.default,
                )
        return found

    @cached_property
    def _parameters(self) -> dict[str, tuple[str, Outer, Callable[[str, Any], Any]]]:
        """By the library's names: the name in the struct, the field, and what converts an argument for it."""
        return {outer.parameter: (key, outer, _converter(outer.type)) for key, outer in self.fields.items()}

    @cached_property
    def _defaults(self) -> dict[str, Any]:
        """What the defaults are in the struct."""
        fields = self.fields.items()
        return {key: outer.parse(outer.default) for key, outer in fields if outer.default not in (None, REQUIRED)}

    @cached_property
    def _unset(self) -> dict[str, Any]:
        """The defaults as users see them, by the library's names."""
        return {outer.parameter: outer.default for outer in self.fields.values()}

    def plain(self, given: Mapping[str, Any]) -> Json:
        """Return the arguments of a method as in JSON, without defaults. Raises ArgumentTypeError."""
        found = {}
        for name, value in given.items():
            _, outer, convert = self._parameters[name]
            if outer.default is REQUIRED or (value is not None and value != outer.default):
                found[name] = convert(name, value)
        return found

    def parse(self, given: Mapping[str, Any]) -> Verb:
        """Return the request for arguments with the library's names. Raises RequestError."""
        values = self._defaults.copy()
        unset = self._unset
        for name, value in given.items():  # as in `plain`, but one loop is cheaper than two
            if value is unset[name]:  # true of most fields of a request by HTTP
                continue
            key, outer, convert = self._parameters[name]
            if outer.default is REQUIRED or (value is not None and value != outer.default):
                values[key] = outer.parse(convert(name, value))
        return self._make(**values)

    def form(self, path: str) -> type[Struct]:
        """Return the struct that decodes the arguments at one of the paths. It refuses the fields of other paths."""
        foreign = {*in_path(" ".join(self.paths))} - {*in_path(path)}
        outers = [outer for outer in self.fields.values() if outer.name not in foreign]
        fields: list[Any] = []
        for outer in outers:
            described: Any = Annotated[outer.type, Meta(description=outer.about or None)]
            if outer.default is REQUIRED:
                fields.append((outer.parameter, described))
            else:
                fields.append((outer.parameter, described, outer.default))
        names = {outer.parameter: outer.name for outer in outers}
        return defstruct(self.kind.__name__, fields, rename=names, kw_only=True, forbid_unknown_fields=True)

    def _in_order(self) -> list[Outer]:
        return sorted(self.fields.values(), key=lambda outer: outer.parameter == "timeout")

    def signature(self) -> Signature:
        """Return the signature of the library's method."""
        parameters = [Parameter("self", Parameter.POSITIONAL_OR_KEYWORD)]
        for outer in self._in_order():
            hint = get_args(outer.type)[0] if get_origin(outer.type) is Annotated else outer.type
            hint = hint | outer.also if outer.also else hint
            hint = hint | None if outer.default is None else hint
            parameters.append(parameters[0].replace(name=outer.parameter, default=outer.default, annotation=hint))
        usual = None if self.answer is type(None) else f"results.{dict_name(self.answer)}"
        has_own_result = self.kind.result is not Request.result
        return Signature(
            parameters, return_annotation=signature(self.kind.result).return_annotation if has_own_result else usual
        )

    def docstring(self) -> str:
        """Return the method's docstring: the request's docstring and its parameters."""
        notes = [f":param {outer.parameter}: {outer.about}" for outer in self._in_order() if outer.about]
        paragraphs = cleandoc(self.kind.__doc__ or ""), "\n".join(notes)
        return "\n\n".join(paragraph for paragraph in paragraphs if paragraph)


def in_path(path: str) -> list[str]:
    """Return the names of the parameters in a path such as `/v1/leases/{id}`."""
    return re.findall(r"{(\w+)}", path)


class _Method:
    """Stands for the method of an operation, which is made on first use."""

    def __init__(self, operation: Operation, owner: type) -> None:
        self._operation, self._owner = operation, owner

    def __get__(self, instance: object, owner: type) -> Any:
        kind = self._operation.kind
        name = self._operation.name
        shape = self._operation.signature()

        def blocking(*args: object, **named: object) -> Any:
            given = shape.bind(*args, **named).arguments
            return given.pop("self").perform(kind, **given)

        async def waiting(*args: object, **named: object) -> Any:
            return await blocking(*args, **named)

        method: Any = waiting if self._owner is AsyncMethods else blocking
        method.__name__, method.__qualname__ = name, f"{self._owner.__name__}.{name}"
        method.__doc__ = self._operation.docstring()
        method.__signature__ = shape
        setattr(self._owner, name, method)
        return method.__get__(instance, owner)


OPERATIONS: list[Operation] = []
"""Those of all modules that were imported."""


def served[K: type[Verb]](
    http: str,
    name: str,
    permission: Permission,
    *,
    once: bool = False,
    method: bool | None = None,
    daemon: bool = False,
) -> Callable[[K], K]:
    """Let users send a request.

    `http` is a method and a path, or several paths with more and more fields. The other fields are in the query or the
    body. `name` is that of the metric and of the library's method, unless `method` is false.

    With `once`, a client must not repeat it after a lost connection. With `daemon`, not a node answers it but the
    daemon (`server.v1.daemon_view`), so there is no method either, unless `method` is true.
    """

    def register(kind: K) -> K:
        kind.operation = Operation(kind, http, name, permission, once, daemon)
        OPERATIONS.append(kind.operation)
        kind.operation.has_method = not daemon if method is None else method
        if kind.operation.has_method:
            for owner in (AsyncMethods, BlockingMethods):
                setattr(owner, name, _Method(kind.operation, owner))
        return kind

    return register
