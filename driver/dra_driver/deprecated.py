"""Old names of :mod:`dra_driver.api`. The modules ``commands`` and ``sysfs`` are old names, too."""

from dra_core.deprecated import renamed_members, renamed_names

api_names = renamed_names("dra_driver.api", {"Confirmation": "BindingConditionUpdate"})
context_members = renamed_members(changed="pools_changed", confirm="set_binding_condition")
