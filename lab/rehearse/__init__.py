"""`boreal rehearse`: runs a user's application through Aurora's failovers.

`__main__` and `options` have the command line. `run` takes the `scenarios`, which are the built-in
experiments `rehearse-*`, to one `cluster`, and `results` reports them.

`boreal exec` and `boreal.testing` need these parts too, which are therefore outside the lab:

    boreal.recovery                     judges whether the application has recovered
    boreal.operations.rehearsal         starts the application's private endpoints
    control_plane.endpoints.rehearsal   those endpoints and their DNS
    aws_api.rehearsal_addresses         gives their addresses to the application's AWS calls
"""
