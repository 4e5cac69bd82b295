"""Structural sharing between cached objects, which makes a cache of many similar pods several times smaller."""

from typing import Any


def share_equal_values(new: Any, like: Any) -> Any:
    """Return the JSON value ``new`` with each part replaced by the equal part at the same place in ``like``, if any.

    ``new`` is changed in place, and neither may be modified afterwards. Since ``1 == 1.0 == True``, both must follow a
    schema that gives each field one type.
    """
    if new == like:
        return like
    if type(new) is dict and type(like) is dict:
        for key, value in new.items():
            if key in like:
                other = like[key]
                new[key] = other if value == other else share_equal_values(value, other)
    elif type(new) is list and type(like) is list:
        for index in range(min(len(new), len(like))):
            new[index] = share_equal_values(new[index], like[index])
    return new
