"""``describe``: objects for people, in kubectl's forms; kinds without a form of their own come as a tree of their fields."""
