// For a kernel whose workgroups are dispatched in several parts, so that no submission takes long.

@group(1) @binding(0) var<uniform> grid_origin: vec4u;

fn first_group() -> vec3u {
    return grid_origin.xyz;
}
